# ingress-nginx asks Quorate about the requests of one Ingress: see docs/decisions.md. Replace the namespace `gateway`.
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: api
  annotations:
    nginx.ingress.kubernetes.io/auth-url: http://quorate-decisions.gateway.svc.cluster.local:8081/auth-request
    # Each replaces the client's header. A decision has none of the last four, so they are removed.
    nginx.ingress.kubernetes.io/auth-response-headers:
      X-Quorate-Consumer,X-Quorate-Subject,Sec-WebSocket-Protocol,X-Api-Key,Authorization,X-Original-Method,X-Original-URL
spec:
  ingressClassName: nginx
  rules:
    - host: api.example.com
      http:
        paths:
          - { path: /, pathType: Prefix, backend: { service: { name: api, port: { number: 80 } } } }

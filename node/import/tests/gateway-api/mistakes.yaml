# What is not understood closes, and an unreadable workload does not matter.
apiVersion: apps/v1
kind: Deployment
metadata: { name: app, name: again }
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: { name: app-1 }
---
apiVersion: flagger.app/v1beta1
kind: Canary
metadata: { name: app }
spec: { targetRef: { apiVersion: apps/v1, kind: Deployment, name: app } }
---
apiVersion: v1
kind: Service
metadata: { name: app }
spec: { ports: [{ port: 80 }] }
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: { name: edge }
spec: { gatewayClassName: c, listeners: [{ name: http, port: 80, protocol: HTTP }] }
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: { name: internal }
spec:
  gatewayClassName: c
  infrastructure: { annotations: { lb.example.com/scheme: internal } }
  listeners: [{ name: http, port: 80, protocol: HTTP }]
---
apiVersion: quorate.dev/v1alpha1
kind: RouteGuard
metadata: { name: staff }
spec: { targetRefs: [{ kind: HTTPRoute, name: b-guarded }] }
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: { name: a-open }
spec:
  parentRefs: [{ name: edge }]
  rules: [{ backendRefs: [{ name: app, port: 80 }] }]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: { name: b-guarded }
spec:
  parentRefs: [{ name: edge }]
  rules: [{ backendRefs: [{ name: app, port: 80 }] }]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: { name: misindented }
spec:
  parentRefs: [{ name: edge }]
  rules:
    - matches: [{ path: { value: /admin } }]
      backendRefs: [{ name: app, port: 80 }]
  filters: [{ type: ExtensionRef, extensionRef: { group: quorate.dev, kind: RouteGuard, name: staff } }]

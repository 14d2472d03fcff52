# Filters, timeouts and each kind of backend.
objects:
  - { kind: Service, metadata: { name: h2 }, spec: { ports: [{ port: 80, appProtocol: kubernetes.io/h2c }] } }
  - { kind: Service, metadata: { name: pods }, spec: { clusterIP: None, selector: { app: x }, ports: [{ name: web, port: 80, targetPort: 3000 }] } }
  - { kind: Service, metadata: { name: slices }, spec: { clusterIP: None, ports: [{ name: web, port: 80, targetPort: 3000 }] } }
  - kind: Gateway
    metadata: { name: high }
    spec: { gatewayClassName: quorate, listeners: [{ name: http, port: 8080, protocol: HTTP, hostname: high.example.com }] }
  - kind: HTTPRoute
    metadata: { name: forward }
    spec:
      parentRefs: [{ name: edge }]
      rules:
        - matches: [{ path: { value: /v1/ } }]
          timeouts: { request: 1m30s, backendRequest: 500ms }
          filters:
            - { type: URLRewrite, urlRewrite: { hostname: inner.example.com, path: { type: ReplacePrefixMatch, replacePrefixMatch: / } } }
            - type: RequestHeaderModifier
              requestHeaderModifier: { set: [{ name: X-A, value: first }, { name: x-a, value: second }], add: [{ name: X-B, value: b }], remove: [X-C] }
            - { type: RequestMirror, requestMirror: { backendRef: { name: b, port: 80 }, fraction: { numerator: 1, denominator: 4 } } }
          backendRefs: [{ name: h2, port: 80 }]
        - matches: [{ path: { type: Exact, value: /%73plit } }]
          backendRefs:
            - { name: pods, port: 80, weight: 1000000 }
            - { name: slices, port: 80, weight: 10 }
            - { name: gone, port: 80, weight: 500000 }
            - { name: a, port: 80, weight: 0 }
        - matches: [{ path: { value: /nothing } }]
  - kind: HTTPRoute
    metadata: { name: moved }
    spec:
      parentRefs: [{ name: edge }, { name: high }]
      rules:
        - matches: [{ path: { value: /secure } }]
          filters: [{ type: RequestRedirect, requestRedirect: { scheme: https, statusCode: 308 } }]
        - matches: [{ path: { type: Exact, value: /away } }]
          filters: [{ type: RequestRedirect, requestRedirect: { hostname: example.org } }]
        - matches: [{ path: { value: /old } }]
          filters: [{ type: RequestRedirect, requestRedirect: { path: { type: ReplaceFullPath, replaceFullPath: /new } } }]
requests:
  edge+80:
    GET h/v1: shop.h2+e488d85ebc972715 /
    GET h/v1/a/b: shop.h2+e488d85ebc972715 /a/b
    GET h/v1a: "404"
    GET h/split: "{shop.pods:10000,shop.slices:1,unresolved_httproutes:5000}"
    GET h/nothing: "500"
    GET h/secure: 308 https://{host}/secure
    GET h/away: 302 http://example.org/away
    GET h/old/x: 302 /new
  high+8080:
    GET high.example.com/secure/x: 308 https://{host}/secure/{rest}
    GET high.example.com/away: 302 http://example.org:8080/away

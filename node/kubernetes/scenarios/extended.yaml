# Redirects without a hostname, CORS, mirrors, headers for each backend, long timeouts and expressions.
objects:
  - kind: HTTPRoute
    metadata: { name: site }
    spec:
      parentRefs: [{ name: edge }]
      rules:
        - filters: [{ type: RequestRedirect, requestRedirect: { scheme: https, statusCode: 301 } }]
        - matches: [{ path: { value: /cors }, method: PUT }, { path: { value: /cors }, method: PATCH }]
          filters:
            - type: CORS
              cors: { allowOrigins: ["*"], allowCredentials: true, allowMethods: [PUT, DELETE], exposeHeaders: ["*", A] }
          backendRefs: [{ name: a, port: 80 }]
        - matches: [{ path: { value: /nothing } }]
          filters: [{ type: CORS, cors: {} }]
          backendRefs: [{ name: a, port: 80 }]
        - matches: [{ path: { value: /mirrors } }]
          filters:
            - { type: RequestMirror, requestMirror: { backendRef: { name: b, port: 80 }, percent: 20 } }
            - { type: RequestMirror, requestMirror: { backendRef: { name: b, port: 80 }, percent: 0 } }
            - { type: RequestMirror, requestMirror: { backendRef: { name: a, port: 80 }, fraction: { numerator: 1, denominator: 3 } } }
          backendRefs: [{ name: a, port: 80 }]
        - matches: [{ path: { value: /split } }]
          backendRefs:
            - { name: a, port: 80, filters: [{ type: RequestHeaderModifier, requestHeaderModifier: { set: [{ name: V, value: "1" }] } }] }
            - { name: a, port: 80, filters: [{ type: RequestHeaderModifier, requestHeaderModifier: { set: [{ name: V, value: "2" }] } }] }
        - matches: [{ path: { value: /stream } }]
          timeouts: { request: 0s }
          backendRefs: [{ name: a, port: 80 }]
        - matches: [{ headers: [{ name: Cookie, type: RegularExpression, value: "^(.*?;)?(canary=always)(;.*)?$" }] }]
          backendRefs: [{ name: b, port: 80 }]
  - kind: GRPCRoute
    metadata: { name: calls }
    spec:
      parentRefs: [{ name: edge }]
      rules:
        - matches: [{ method: { method: Check } }, { method: { type: RegularExpression, service: "^v[12][.]Shop$" } }]
          backendRefs: [{ name: b, port: 80 }]
requests:
  edge+80:
    GET h/a: "301 https://{host}/{rest}"
    PUT h/cors: shop.a
    GET h/ cookie=canary=always: shop.b
    POST h/any.Service/Check: shop.b+grpc
    POST h/v2.Shop/Buy: shop.b+grpc
    POST h/v3.Shop/Buy: "301 https://{host}/{rest}"

# gRPC matches, a guard, and an HTTPRoute that shares their host.
objects:
  - kind: RouteGuard
    metadata: { name: customers }
    spec:
      policies: ['permit(principal in Role::"buyer", action, resource);']
      limits: [{ name: plan, quota: 100/min, per: [consumer] }]
  - kind: GRPCRoute
    metadata: { name: orders }
    spec:
      parentRefs: [{ name: edge }]
      hostnames: [grpc.example.com]
      rules:
        - backendRefs: [{ name: gone, port: 80 }]
        - matches: [{ method: { service: shop.Orders } }, { headers: [{ name: Canary, value: "1" }] }]
          backendRefs: [{ name: a, port: 80 }]
        - matches: [{ method: { service: shop.Orders, method: Place } }]
          filters: [{ type: ExtensionRef, extensionRef: { group: quorate.dev, kind: RouteGuard, name: customers } }]
          backendRefs: [{ name: b, port: 80 }]
  - kind: HTTPRoute
    metadata: { name: rival }
    spec:
      parentRefs: [{ name: edge }]
      hostnames: ["*.example.com"]
      rules: [{ backendRefs: [{ name: a, port: 80 }] }]
  - kind: HTTPRoute
    metadata: { name: site }
    spec:
      parentRefs: [{ name: edge }]
      hostnames: [www.example.com]
      rules: [{ backendRefs: [{ name: a, port: 80 }] }]
requests:
  edge+80:
    POST grpc.example.com/shop.Orders/Place canary=1: shop.b+grpc guarded
    POST grpc.example.com/shop.Orders/List: shop.a+grpc
    POST grpc.example.com/shop.Stock/List canary=1: shop.a+grpc
    POST grpc.example.com/shop.Stock/List: "503"
    GET www.example.com/: shop.a
    GET other.example.com/: shop.a

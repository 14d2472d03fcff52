# Which listener takes a host, which routes attach, and what invalid listeners report.
objects:
  - { kind: Namespace, metadata: { name: bank, labels: { tier: gold } } }
  - kind: Gateway
    metadata: { name: hosts }
    spec:
      gatewayClassName: quorate
      listeners:
        - { name: any, port: 80, protocol: HTTP }
        - { name: wide, port: 80, protocol: HTTP, hostname: "*.example.com" }
        - name: bank
          port: 80
          protocol: HTTP
          hostname: bank.example.com
          allowedRoutes:
            kinds: [{ kind: HTTPRoute }, { kind: TCPRoute }]
            namespaces: { from: Selector, selector: { matchExpressions: [{ key: tier, operator: In, values: [gold] }] } }
        - { name: one, port: 80, protocol: HTTP, hostname: twice.example.com }
        - { name: two, port: 80, protocol: HTTP, hostname: twice.example.com }
        - { name: tls, port: 443, protocol: HTTPS, tls: { certificateRefs: [{ name: missing }] } }
        - { name: udp, port: 53, protocol: UDP }
  - kind: Gateway
    metadata: { name: tuned }
    spec:
      gatewayClassName: quorate
      infrastructure: { parametersRef: { group: example.com, kind: Tuning, name: fast } }
      listeners: [{ name: http, port: 80, protocol: HTTP }]
  - { kind: Gateway, metadata: { name: foreign }, spec: { gatewayClassName: other, listeners: [{ name: http, port: 80, protocol: HTTP }] } }
  - kind: HTTPRoute
    metadata: { name: everywhere }
    spec:
      parentRefs: [{ name: hosts }, { name: tuned }, { name: foreign }]
      rules: [{ matches: [{ path: { value: /all } }], backendRefs: [{ name: a, port: 80 }] }]
  - kind: HTTPRoute
    metadata: { name: greedy }
    spec:
      parentRefs: [{ name: hosts, sectionName: any }, { name: hosts, sectionName: bank }, { name: hosts, port: 81 }]
      hostnames: [bank.example.com, "*.com"]
      rules: [{ backendRefs: [{ name: b, port: 80 }] }]
  - kind: HTTPRoute
    metadata: { name: accounts, namespace: bank }
    spec:
      parentRefs: [{ name: hosts, namespace: shop }]
      hostnames: ["*.example.com"]
      rules: [{ matches: [{ path: { value: /accounts } }], backendRefs: [{ name: a, port: 80 }] }]
  - kind: HTTPRoute
    metadata: { name: elsewhere }
    spec:
      parentRefs: [{ name: hosts, sectionName: wide }]
      hostnames: [example.com]
      rules: [{ backendRefs: [{ name: b, port: 80 }] }]
requests:
  hosts+80:
    GET example.org/all: shop.a
    GET example.com/all: shop.b
    GET a.b.example.com/all/x: shop.a
    GET a.b.example.com/other: "404"
    GET bank.example.com/accounts: bank.a
    GET bank.example.com/all: "404"
    GET shop.example.com/accounts: "404"
    GET twice.example.com/all: "404"
  hosts+443:
    GET example.org/all: "404"
  edge+80:
    GET example.org/all: "404"

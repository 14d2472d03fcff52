# Traefik asks Quorate about each request, and forwards the admitted ones: see docs/decisions.md.
# Replace the addresses, and X-Tenant with the headers that your routes set.
http:
  routers:
    api:
      rule: PathPrefix(`/`)
      middlewares: [overrides, quorate, node]
      service: api
  middlewares:
    # Some servers take these for the method or the URL. An empty value removes a header.
    overrides:
      headers:
        customRequestHeaders:
          X-HTTP-Method: ""
          X-HTTP-Method-Override: ""
          X-Method-Override: ""
          X-Original-Method: ""
          X-Original-URL: ""
          X-Override-URL: ""
          X-Rewrite-URL: ""
    quorate:
      forwardAuth:
        # Traefik takes one address: use a name or a load balancer that leads to several nodes.
        address: http://10.0.0.11:8081/forward-auth
        # With `true`, a client's X-Forwarded-Uri could select the route.
        trustForwardHeader: false
        maxResponseBodySize: 65536
        # Each replaces the client's header. A decision has no credential, so the last two are removed.
        authResponseHeaders: [X-Quorate-Consumer, X-Quorate-Subject, X-Tenant, X-Api-Key, Authorization]
        # Also removes other spellings, such as X.Quorate.Consumer.
        authResponseHeadersRegex: '(?i)^x[^a-z0-9](quorate[^a-z0-9].*|tenant)$'
    # The pattern also copies this header of the decision, which is not meant for the upstream.
    node:
      headers:
        customRequestHeaders:
          X-Quorate-Node: ""
  services:
    api:
      loadBalancer:
        servers:
          - url: http://10.0.1.10:8080

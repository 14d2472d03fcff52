# Traefik asks Quorate about each request, and forwards the admitted ones: see docs/decisions.md.
# Replace the addresses, and X-Tenant with the headers that your routes set.
http:
  routers:
    api:
      rule: PathPrefix(`/`)
      middlewares: [other-spellings, quorate]
      service: api
  middlewares:
    # Some servers take these for the identity headers. An empty value removes a header.
    other-spellings:
      headers:
        customRequestHeaders:
          X_Quorate_Consumer: ""
          X_Quorate-Consumer: ""
          X-Quorate_Consumer: ""
          X_Quorate_Subject: ""
          X_Quorate-Subject: ""
          X-Quorate_Subject: ""
          X_Tenant: ""
    quorate:
      forwardAuth:
        # Traefik takes one address: use a name or a load balancer that leads to several nodes.
        address: http://10.0.0.11:8081/forward-auth
        # With `true`, a client's X-Forwarded-Uri could select the route.
        trustForwardHeader: false
        maxResponseBodySize: 65536
        # Each replaces the client's header. A decision has no credential, so the last two are removed.
        authResponseHeaders: [X-Quorate-Consumer, X-Quorate-Subject, X-Tenant, X-Api-Key, Authorization]
  services:
    api:
      loadBalancer:
        servers:
          - url: http://10.0.1.10:8080

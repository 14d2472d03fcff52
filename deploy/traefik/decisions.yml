# Traefik asks Quorate about each request, and forwards the admitted ones: see docs/decisions.md.
# Replace the addresses, and X-Tenant with the headers that your routes set.
http:
  routers:
    api:
      rule: PathPrefix(`/`)
      middlewares: [overrides, quorate, node]
      service: api
  middlewares:
    # A decision would reject these, because some servers take them for the method or the URL. An empty value removes a header.
    overrides:
      headers:
        customRequestHeaders:
          script-name: ""
          x-http-host-override: ""
          x-http-method: ""
          x-http-method-override: ""
          x-invoke-path: ""
          x-matched-path: ""
          x-method-override: ""
          x-middleware-subrequest: ""
          x-original-method: ""
          x-original-url: ""
          x-override-url: ""
          x-rewrite-url: ""
          x-script-name: ""
          x-waws-unencoded-url: ""
    quorate:
      forwardAuth:
        # Traefik takes one address: use a name or a load balancer that leads to several nodes.
        address: http://10.0.0.11:8081/forward-auth
        # With `true`, a client's X-Forwarded-Uri could select the route.
        trustForwardHeader: false
        maxResponseBodySize: 65536
        # Each replaces the client's header. A decision has no credential, so the last two are removed.
        authResponseHeaders: [X-Quorate-Consumer, X-Quorate-Subject, X-Tenant, X-Api-Key, Authorization]
        # With these, a client could claim another identity, address, method or URL. Some servers take X_Quorate_Consumer
        # or X.Real.IP for the name with hyphens. The last three lines are X-Real-* and X-Forwarded*, except for those
        # that Traefik has set: X-Real-Ip, and X-Forwarded-For, -Host, -Port and -Proto.
        authResponseHeadersRegex: "(?i)^(.*[^a-z0-9-].*\
          |ali-cdn-real-ip|cdn-real-ip|cdn-src-ip|cf-access-authenticated-user-email|cf-connecting-ip\
          |cf-connecting-ipv6|cf-pseudo-ipv4|cf-visitor|client-cert|client-cert-chain|client-ip\
          |cloudfront-forwarded-proto|cloudfront-viewer-address|do-connecting-ip|fastly-client.*|fastly-ssl\
          |fly-client-ip|forwarded.*|front-end-https|http-client-ip|http-forwarded.*|http-x-.*|http2-settings\
          |incap-client-ip|proxy|proxy-.*|remote-addr|remote-email|remote-groups|remote-name|remote-user|script-name\
          |ssl-client-.*|tailscale-user-.*|true-client-ip|wl-proxy-client-ip|x-accel-mapping|x-amzn-mtls-.*\
          |x-amzn-oidc-identity|x-anonymous-consumer|x-appengine-.*|x-arr-clientcert|x-arr-ssl|x-auth-request-.*\
          |x-authenticated-.*|x-azure-clientip|x-azure-socketip|x-client-cert.*|x-client-dn|x-client-ip\
          |x-client-verify|x-cluster-client-ip|x-consumer-.*|x-credential-identifier|x-custom-ip-authorization\
          |x-envoy-.*|x-goog-authenticated-user-.*|x-host|x-http-host-override|x-http-method|x-http-method-override\
          |x-invoke-.*|x-matched-path|x-method-override|x-middleware-.*|x-ms-client-principal.*\
          |x-nf-client-connection-ip|x-original-for|x-original-forwarded-for|x-original-host|x-original-method\
          |x-original-path|x-original-prefix|x-original-proto|x-original-remote-addr|x-original-uri|x-original-url\
          |x-originating-ip|x-override-url|x-pomerium-claim-.*|x-proxyuser-ip|x-quorate-.*|x-remote-.*|x-request-uri\
          |x-rewrite-.*|x-scheme|x-script-name|x-sendfile-type|x-ssl-.*|x-sucuri-clientip|x-tls-client-.*\
          |x-url-scheme|x-userinfo|x-vercel-forwarded-for|x-vercel-proxied-for|x-waws-unencoded-url|x-webauth-.*\
          |x-real-(.?|[^i].|.[^p]|.{3,})|x-forwarded([^-].*)?\
          |x-forwarded-(.{0,2}|[^f]..|.[^o].|..[^r]|[^hp]...|.[^o]..|h.[^s].|p.[^r].|...[^t])\
          |x-forwarded-([^p]....|.[^r]...|..[^o]..|...[^t].|....[^o]|.{6,}))$"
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

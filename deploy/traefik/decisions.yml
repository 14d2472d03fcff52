# Traefik asks Quorate about each request, and forwards the admitted ones: see docs/decisions.md.
# Replace the addresses, and X-Tenant with the headers that your routes set.
http:
  routers:
    api:
      rule: PathPrefix(`/`)
      middlewares: [no-upgrade, overrides, quorate, node]
      service: api
    websocket:
      rule: PathPrefix(`/`) && HeaderRegexp(`Upgrade`, `(?i)^websocket$`) && Method(`GET`) && HeaderRegexp(`Sec-WebSocket-Version`, `.`)
      middlewares: [only-websocket, overrides, quorate, node]
      service: api
  middlewares:
    # Only a WebSocket may upgrade. After `Upgrade: h2c`, further requests would get no decision.
    no-upgrade: { headers: { customRequestHeaders: { Upgrade: "" } } }
    only-websocket: { headers: { customRequestHeaders: { Upgrade: websocket } } }
    # A decision would reject these, because some servers take them for the method or the URL. An empty value removes a header.
    overrides:
      headers:
        customRequestHeaders:
          script-name: ""
          x-http-host-override: ""
          x-invoke-path: ""
          x-matched-path: ""
          x-middleware-subrequest: ""
          x-original-method: ""
          x-original-url: ""
          x-override-url: ""
          x-rewrite-url: ""
          x-script-name: ""
          x-waws-unencoded-url: ""
          # These select the route, so not even a trusted proxy may pass them on.
          x-forwarded-method: ""
          x-forwarded-uri: ""
          # Clients must not choose the id in the logs.
          x-request-id: ""
          # The decision must not see a value that the upstream does not get.
          x-tenant: ""
    quorate:
      forwardAuth:
        # Traefik takes one address: use a name or a load balancer that leads to several nodes.
        address: http://10.0.0.11:8081/forward-auth
        # Traefik warns that the deprecated trustForwardHeader is unset. Leave it so: traefik.yml says whom to trust.
        # Otherwise a relative Location in a rejection points to the address above.
        preserveLocationHeader: true
        maxResponseBodySize: 65536
        # Each replaces the client's header. A decision has no credential, so the last two are removed.
        authResponseHeaders:
          [X-Quorate-Consumer, X-Quorate-Subject, X-Tenant, X-Request-Id, Sec-WebSocket-Protocol, X-Api-Key, Authorization]
        # With these, a client could claim another identity, address, method or URL. `[\\W_]` is any punctuation,
        # because some servers read `_` and `.` as `-`. The last three lines are X-Real-* and X-Forwarded*, except for those
        # that Traefik has set: X-Real-Ip, and X-Forwarded-For, -Host, -Port and -Proto.
        authResponseHeadersRegex: "(?i)^(x[\\W_]tenant\
          |ali[\\W_]cdn[\\W_]real[\\W_]ip|cdn[\\W_]real[\\W_]ip|cdn[\\W_]src[\\W_]ip\
          |cf[\\W_]access[\\W_]authenticated[\\W_]user[\\W_]email|cf[\\W_]connecting[\\W_]ip|cf[\\W_]connecting[\\W_]ipv6\
          |cf[\\W_]pseudo[\\W_]ipv4|cf[\\W_]visitor|client[\\W_]cert|client[\\W_]cert[\\W_]chain|client[\\W_]ip\
          |cloudfront[\\W_]forwarded[\\W_]proto|cloudfront[\\W_]viewer[\\W_]address|do[\\W_]connecting[\\W_]ip\
          |fastly[\\W_]client.*|fastly[\\W_]ssl|fly[\\W_]client[\\W_]ip|forwarded.*|front[\\W_]end[\\W_]https\
          |http[\\W_]client[\\W_]ip|http[\\W_]forwarded.*|http[\\W_]x[\\W_].*|http2[\\W_]settings|incap[\\W_]client[\\W_]ip\
          |proxy|proxy[\\W_].*|remote[\\W_]addr|remote[\\W_]email|remote[\\W_]groups|remote[\\W_]name|remote[\\W_]user\
          |script[\\W_]name|ssl[\\W_]client[\\W_].*|tailscale[\\W_]user[\\W_].*|true[\\W_]client[\\W_]ip\
          |wl[\\W_]proxy[\\W_]client[\\W_]ip|x[\\W_]accel[\\W_]mapping|x[\\W_]amzn[\\W_]mtls[\\W_].*\
          |x[\\W_]amzn[\\W_]oidc[\\W_]identity|x[\\W_]anonymous[\\W_]consumer|x[\\W_]appengine[\\W_].*\
          |x[\\W_]arr[\\W_]clientcert|x[\\W_]arr[\\W_]ssl|x[\\W_]auth[\\W_]request[\\W_].*|x[\\W_]authenticated[\\W_].*\
          |x[\\W_]azure[\\W_]clientip|x[\\W_]azure[\\W_]socketip|x[\\W_]client[\\W_]cert.*|x[\\W_]client[\\W_]dn\
          |x[\\W_]client[\\W_]ip|x[\\W_]client[\\W_]verify|x[\\W_]cluster[\\W_]client[\\W_]ip|x[\\W_]consumer[\\W_].*\
          |x[\\W_]credential[\\W_]identifier|x[\\W_]custom[\\W_]ip[\\W_]authorization|x[\\W_]envoy[\\W_].*\
          |x[\\W_]goog[\\W_]authenticated[\\W_]user[\\W_].*|x[\\W_]host|x[\\W_]http[\\W_]host[\\W_]override\
          |x[\\W_]http[\\W_]method|x[\\W_]http[\\W_]method[\\W_]override|x[\\W_]invoke[\\W_].*|x[\\W_]matched[\\W_]path\
          |x[\\W_]method[\\W_]override|x[\\W_]middleware[\\W_].*|x[\\W_]ms[\\W_]client[\\W_]principal.*\
          |x[\\W_]nf[\\W_]client[\\W_]connection[\\W_]ip|x[\\W_]original[\\W_]for|x[\\W_]original[\\W_]forwarded[\\W_]for\
          |x[\\W_]original[\\W_]host|x[\\W_]original[\\W_]method|x[\\W_]original[\\W_]path|x[\\W_]original[\\W_]prefix\
          |x[\\W_]original[\\W_]proto|x[\\W_]original[\\W_]remote[\\W_]addr|x[\\W_]original[\\W_]uri\
          |x[\\W_]original[\\W_]url|x[\\W_]originating[\\W_]ip|x[\\W_]override[\\W_]url|x[\\W_]pomerium[\\W_]claim[\\W_].*\
          |x[\\W_]proxyuser[\\W_]ip|x[\\W_]quorate[\\W_].*|x[\\W_]remote[\\W_].*|x[\\W_]request[\\W_]uri\
          |x[\\W_]rewrite[\\W_].*|x[\\W_]scheme|x[\\W_]script[\\W_]name|x[\\W_]sendfile[\\W_]type|x[\\W_]ssl[\\W_].*\
          |x[\\W_]sucuri[\\W_]clientip|x[\\W_]tls[\\W_]client[\\W_].*|x[\\W_]url[\\W_]scheme|x[\\W_]userinfo\
          |x[\\W_]vercel[\\W_]forwarded[\\W_]for|x[\\W_]vercel[\\W_]proxied[\\W_]for|x[\\W_]waws[\\W_]unencoded[\\W_]url\
          |x[\\W_]webauth[\\W_].*|x[\\W_]api[\\W_]key|x[\\W_]request[\\W_]id|content[^a-z0-9-]length\
          |transfer[^a-z0-9-]encoding\
          |x[^a-z0-9-](real[\\W_]|forwarded).*|x-real[^a-z0-9-].*|x-real-(.?|[^i].|.[^p]|.{3,})|x-forwarded([^-].*)?\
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

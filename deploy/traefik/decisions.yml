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
          # Clients must not choose the id in the logs.
          x-request-id: ""
          # The decision must not see a value that the upstream does not get.
          x-tenant: ""
    quorate:
      forwardAuth:
        # Traefik takes one address: use a name or a load balancer that leads to several nodes.
        address: http://10.0.0.11:8081/forward-auth
        # With `true`, a client's X-Forwarded-Uri could select the route.
        trustForwardHeader: false
        # Otherwise a relative Location in a rejection points to the address above.
        preserveLocationHeader: true
        maxResponseBodySize: 65536
        # Each replaces the client's header. A decision has no credential, so the last two are removed.
        authResponseHeaders:
          [X-Quorate-Consumer, X-Quorate-Subject, X-Tenant, X-Request-Id, Sec-WebSocket-Protocol, X-Api-Key, Authorization]
        # With these, a client could claim another identity, address, method or URL. `\\PL` is any character but a letter,
        # because some servers read `_` and `.` as `-`. The last three lines are X-Real-* and X-Forwarded*, except for those
        # that Traefik has set: X-Real-Ip, and X-Forwarded-For, -Host, -Port and -Proto.
        authResponseHeadersRegex: "(?i)^(x\\PLtenant\
          |ali\\PLcdn\\PLreal\\PLip|cdn\\PLreal\\PLip|cdn\\PLsrc\\PLip|cf\\PLaccess\\PLauthenticated\\PLuser\\PLemail\
          |cf\\PLconnecting\\PLip|cf\\PLconnecting\\PLipv6|cf\\PLpseudo\\PLipv4|cf\\PLvisitor|client\\PLcert\
          |client\\PLcert\\PLchain|client\\PLip|cloudfront\\PLforwarded\\PLproto|cloudfront\\PLviewer\\PLaddress\
          |do\\PLconnecting\\PLip|fastly\\PLclient.*|fastly\\PLssl|fly\\PLclient\\PLip|forwarded.*|front\\PLend\\PLhttps\
          |http\\PLclient\\PLip|http\\PLforwarded.*|http\\PLx\\PL.*|http2\\PLsettings|incap\\PLclient\\PLip|proxy\
          |proxy\\PL.*|remote\\PLaddr|remote\\PLemail|remote\\PLgroups|remote\\PLname|remote\\PLuser|script\\PLname\
          |ssl\\PLclient\\PL.*|tailscale\\PLuser\\PL.*|true\\PLclient\\PLip|wl\\PLproxy\\PLclient\\PLip\
          |x\\PLaccel\\PLmapping|x\\PLamzn\\PLmtls\\PL.*|x\\PLamzn\\PLoidc\\PLidentity|x\\PLanonymous\\PLconsumer\
          |x\\PLappengine\\PL.*|x\\PLarr\\PLclientcert|x\\PLarr\\PLssl|x\\PLauth\\PLrequest\\PL.*|x\\PLauthenticated\\PL.*\
          |x\\PLazure\\PLclientip|x\\PLazure\\PLsocketip|x\\PLclient\\PLcert.*|x\\PLclient\\PLdn|x\\PLclient\\PLip\
          |x\\PLclient\\PLverify|x\\PLcluster\\PLclient\\PLip|x\\PLconsumer\\PL.*|x\\PLcredential\\PLidentifier\
          |x\\PLcustom\\PLip\\PLauthorization|x\\PLenvoy\\PL.*|x\\PLgoog\\PLauthenticated\\PLuser\\PL.*|x\\PLhost\
          |x\\PLhttp\\PLhost\\PLoverride|x\\PLhttp\\PLmethod|x\\PLhttp\\PLmethod\\PLoverride|x\\PLinvoke\\PL.*\
          |x\\PLmatched\\PLpath|x\\PLmethod\\PLoverride|x\\PLmiddleware\\PL.*|x\\PLms\\PLclient\\PLprincipal.*\
          |x\\PLnf\\PLclient\\PLconnection\\PLip|x\\PLoriginal\\PLfor|x\\PLoriginal\\PLforwarded\\PLfor\
          |x\\PLoriginal\\PLhost|x\\PLoriginal\\PLmethod|x\\PLoriginal\\PLpath|x\\PLoriginal\\PLprefix\
          |x\\PLoriginal\\PLproto|x\\PLoriginal\\PLremote\\PLaddr|x\\PLoriginal\\PLuri|x\\PLoriginal\\PLurl\
          |x\\PLoriginating\\PLip|x\\PLoverride\\PLurl|x\\PLpomerium\\PLclaim\\PL.*|x\\PLproxyuser\\PLip\
          |x\\PLquorate\\PL.*|x\\PLremote\\PL.*|x\\PLrequest\\PLuri|x\\PLrewrite\\PL.*|x\\PLscheme|x\\PLscript\\PLname\
          |x\\PLsendfile\\PLtype|x\\PLssl\\PL.*|x\\PLsucuri\\PLclientip|x\\PLtls\\PLclient\\PL.*|x\\PLurl\\PLscheme\
          |x\\PLuserinfo|x\\PLvercel\\PLforwarded\\PLfor|x\\PLvercel\\PLproxied\\PLfor|x\\PLwaws\\PLunencoded\\PLurl\
          |x\\PLwebauth\\PL.*|x\\PLapi\\PLkey|x\\PLrequest\\PLid|content[^a-z-]length|transfer[^a-z-]encoding\
          |x[^a-z-](real\\PL|forwarded).*|x-real[^a-z-].*|x-real-(.?|[^i].|.[^p]|.{3,})|x-forwarded([^-].*)?\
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

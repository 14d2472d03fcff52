# Envoy Gateway asks Quorate about the requests of one HTTPRoute: see docs/decisions.md.
# Apply it in Quorate's namespace. From another one, backendRefs needs a namespace and a ReferenceGrant.
apiVersion: gateway.envoyproxy.io/v1alpha1
kind: SecurityPolicy
metadata:
  name: quorate
spec:
  targetRefs:
    - { group: gateway.networking.k8s.io, kind: HTTPRoute, name: api }
  extAuth:
    failOpen: false
    # Only these exact names are sent. Add every header that a route's `match`, `key_headers`, limits or rules read:
    # a `match` that misses its header leaves the request to another route, which may be open.
    headersToExtAuth: [
      authorization, x-api-key, cookie, dpop, origin, x-forwarded-for, x-forwarded-proto, x-request-id,
      sec-websocket-key, sec-websocket-protocol, sec-websocket-version,
      # The decision must see these to reject them, because an upstream may take them for the method or the URL.
      script-name, x-http-host-override, x-http-method, x-http-method-override, x-invoke-path, x-matched-path,
      x-method-override, x-middleware-subrequest, x-original-method, x-original-url, x-override-url, x-rewrite-url,
      x-script-name, x-waws-unencoded-url,
      ]
    http:
      backendRefs:
        - { name: quorate-decisions, port: 8081 }
      path: /ext-authz
      # Each replaces the client's header. Add those that your routes set.
      headersToBackend: [x-quorate-consumer, x-quorate-subject, sec-websocket-protocol]

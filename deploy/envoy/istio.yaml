# Values for Istio's chart `istiod` that let it ask Quorate: see docs/decisions.md. Replace the namespace `gateway`.
# Then select the workloads with an AuthorizationPolicy: { action: CUSTOM, provider: { name: quorate }, rules: [{}] }
meshConfig:
  extensionProviders:
    - name: quorate
      envoyExtAuthzHttp:
        service: quorate-decisions.gateway.svc.cluster.local
        port: 8081
        pathPrefix: /ext-authz
        # A decision waits through an election.
        timeout: 30s
        failOpen: false
        statusOnError: "503"
        # Keys, conditions and limits may be in any header, and Istio rejects a lone `*`.
        includeRequestHeadersInCheck:
          [a*, b*, c*, d*, e*, f*, g*, h*, i*, j*, k*, l*, m*, n*, o*, p*, q*, r*, s*, t*, u*, v*, w*, x*, y*, z*]
        # A sidecar would pass on the client's own value.
        includeAdditionalHeadersInCheck: { x-forwarded-for: "%DOWNSTREAM_REMOTE_ADDRESS_WITHOUT_PORT%" }
        # Each replaces the client's header. Add those that your routes set.
        headersToUpstreamOnAllow: [x-quorate-consumer, x-quorate-subject, sec-websocket-protocol]
        headersToDownstreamOnAllow: [ratelimit*]

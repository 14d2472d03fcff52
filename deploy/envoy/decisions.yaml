# Envoy asks Quorate about each request, and forwards the admitted ones: see docs/decisions.md.
# Replace the addresses, and x-tenant with the headers that your routes set.
layered_runtime:
  layers:
    # The default of 100 is too low for the pattern of removed headers.
    - { name: limits, static_layer: { re2.max_program_size.error_level: 4096 } }
static_resources:
  listeners:
    - address:
        socket_address: { address: 0.0.0.0, port_value: 80 }
      filter_chains:
        - filters:
            - name: envoy.filters.network.http_connection_manager
              typed_config:
                "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
                stat_prefix: api
                http_protocol_options: { accept_http_10: true }
                upgrade_configs: [{ upgrade_type: websocket }]
                # Otherwise a client's X-Forwarded-For and X-Forwarded-Proto are passed on as they are.
                use_remote_address: true
                # With these, a client could claim another identity, address, method or URL. Some servers take
                # X_Quorate_Consumer or X.Real.IP for the name with hyphens. Envoy adds its own X-Forwarded-* afterwards.
                early_header_mutation_extensions:
                  - name: envoy.http.early_header_mutation.header_mutation
                    typed_config:
                      "@type": type.googleapis.com/envoy.extensions.http.early_header_mutation.header_mutation.v3.HeaderMutation
                      mutations:
                        - remove_on_match:
                            key_matcher:
                              safe_regex:
                                regex: "x-tenant|.*[^a-z0-9:-].*\
                                  |ali-cdn-real-ip|cdn-real-ip|cdn-src-ip|cf-access-authenticated-user-email\
                                  |cf-connecting-ip|cf-connecting-ipv6|cf-pseudo-ipv4|cf-visitor|client-cert\
                                  |client-cert-chain|client-ip|cloudfront-forwarded-proto|cloudfront-viewer-address\
                                  |do-connecting-ip|fastly-client.*|fastly-ssl|fly-client-ip|forwarded.*\
                                  |front-end-https|http-client-ip|http-forwarded.*|http-x-.*|http2-settings\
                                  |incap-client-ip|proxy|proxy-.*|remote-addr|remote-email|remote-groups|remote-name\
                                  |remote-user|script-name|ssl-client-.*|tailscale-user-.*|true-client-ip\
                                  |wl-proxy-client-ip|x-accel-mapping|x-amzn-mtls-.*|x-amzn-oidc-identity\
                                  |x-anonymous-consumer|x-appengine-.*|x-arr-clientcert|x-arr-ssl|x-auth-request-.*\
                                  |x-authenticated-.*|x-azure-clientip|x-azure-socketip|x-client-cert.*|x-client-dn\
                                  |x-client-ip|x-client-verify|x-cluster-client-ip|x-consumer-.*\
                                  |x-credential-identifier|x-custom-ip-authorization|x-envoy-.*|x-forwarded.*\
                                  |x-goog-authenticated-user-.*|x-host|x-http-host-override\
                                  |x-invoke-.*|x-matched-path\
                                  |x-middleware-.*|x-ms-client-principal.*|x-nf-client-connection-ip|x-original-for\
                                  |x-original-forwarded-for|x-original-host|x-original-method|x-original-path\
                                  |x-original-prefix|x-original-proto|x-original-remote-addr|x-original-uri\
                                  |x-original-url|x-originating-ip|x-override-url|x-pomerium-claim-.*|x-proxyuser-ip\
                                  |x-quorate-.*|x-real-.*|x-remote-.*|x-request-uri|x-rewrite-.*|x-scheme\
                                  |x-script-name|x-sendfile-type|x-ssl-.*|x-sucuri-clientip|x-tls-client-.*\
                                  |x-url-scheme|x-userinfo|x-vercel-forwarded-for|x-vercel-proxied-for\
                                  |x-waws-unencoded-url|x-webauth-.*"
                route_config:
                  request_headers_to_remove: [x-api-key, authorization]
                  request_headers_to_add:
                    - header: { key: x-forwarded-for, value: "%DOWNSTREAM_REMOTE_ADDRESS_WITHOUT_PORT%" }
                      append_action: OVERWRITE_IF_EXISTS_OR_ADD
                    - header: { key: x-forwarded-host, value: "%REQ(:authority)%" }
                      append_action: OVERWRITE_IF_EXISTS_OR_ADD
                  virtual_hosts:
                    - name: api
                      domains: ["*"]
                      routes:
                        - match: { prefix: / }
                          # The default would end a stream after 15 s.
                          route: { cluster: api, timeout: 0s }
                http_filters:
                  - name: envoy.filters.http.ext_authz
                    typed_config:
                      "@type": type.googleapis.com/envoy.extensions.filters.http.ext_authz.v3.ExtAuthz
                      failure_mode_allow: false
                      # Otherwise the decision gets a repeated header as one value, while the upstream gets each.
                      encode_raw_headers: true
                      # Otherwise a 503 becomes a 403.
                      status_on_error: { code: ServiceUnavailable }
                      # All headers: keys, conditions and limits may be in any of them.
                      allowed_headers:
                        patterns:
                          - safe_regex: { regex: "[^:].*" }
                      http_service:
                        # A decision waits through an election.
                        server_uri: { uri: "http://quorate", cluster: quorate, timeout: 30s }
                        path_prefix: /ext-authz
                        authorization_request:
                          # Envoy's own X-Forwarded-For names this machine's address for a client on loopback.
                          headers_to_add:
                            - { key: x-forwarded-for, value: "%DOWNSTREAM_REMOTE_ADDRESS_WITHOUT_PORT%" }
                        authorization_response:
                          # Each replaces the client's header.
                          allowed_upstream_headers:
                            patterns:
                              - exact: x-quorate-consumer
                              - exact: x-quorate-subject
                              - exact: x-tenant
                              - exact: sec-websocket-protocol
                          allowed_client_headers_on_success:
                            patterns:
                              - prefix: ratelimit
                  - name: envoy.filters.http.router
                    typed_config:
                      "@type": type.googleapis.com/envoy.extensions.filters.http.router.v3.Router
  clusters:
    - name: quorate
      connect_timeout: 1s
      outlier_detection: { consecutive_5xx: 2, base_ejection_time: 5s, max_ejection_percent: 67 }
      load_assignment:
        cluster_name: quorate
        endpoints:
          - lb_endpoints:
              - endpoint: { address: { socket_address: { address: 10.0.0.11, port_value: 8081 } } }
              - endpoint: { address: { socket_address: { address: 10.0.0.12, port_value: 8081 } } }
              - endpoint: { address: { socket_address: { address: 10.0.0.13, port_value: 8081 } } }
    - name: api
      connect_timeout: 1s
      load_assignment:
        cluster_name: api
        endpoints:
          - lb_endpoints:
              - endpoint: { address: { socket_address: { address: 10.0.1.10, port_value: 8080 } } }

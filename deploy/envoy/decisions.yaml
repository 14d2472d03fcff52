# Envoy asks Quorate about each request, and forwards the admitted ones: see docs/decisions.md.
# Replace the addresses, and x-tenant with the headers that your routes set.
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
                # Otherwise a client's X-Forwarded-For and X-Forwarded-Proto are passed on as they are.
                use_remote_address: true
                common_http_protocol_options:
                  # Some servers take X_Quorate_Consumer for X-Quorate-Consumer.
                  headers_with_underscores_action: DROP_HEADER
                route_config:
                  request_headers_to_remove: [x-api-key, authorization]
                  virtual_hosts:
                    - name: api
                      domains: ["*"]
                      routes:
                        - match: { prefix: / }
                          route: { cluster: api }
                http_filters:
                  # Some servers take X.Quorate.Consumer for X-Quorate-Consumer.
                  - name: envoy.filters.http.header_mutation
                    typed_config:
                      "@type": type.googleapis.com/envoy.extensions.filters.http.header_mutation.v3.HeaderMutation
                      mutations:
                        request_mutations:
                          - remove_on_match:
                              key_matcher: { safe_regex: { regex: "x[^a-z0-9](quorate[^a-z0-9].*|tenant)" } }
                          # Some servers take these for the method or the URL.
                          - remove: x-http-method
                          - remove: x-http-method-override
                          - remove: x-method-override
                          - remove: x-original-method
                          - remove: x-original-url
                          - remove: x-override-url
                          - remove: x-rewrite-url
                  - name: envoy.filters.http.ext_authz
                    typed_config:
                      "@type": type.googleapis.com/envoy.extensions.filters.http.ext_authz.v3.ExtAuthz
                      failure_mode_allow: false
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

# Protections that one request to a healthy node cannot show, each with the test that does. They are not repeated in
# each surrounding, so prefer a proof.

# A fault of the cluster.
route.when_isolated: node/gateway/tests/gateway/isolated.rs without_a_lease_only_routes_that_opt_in_are_served
defaults.when_isolated: node/gateway/tests/gateway/isolated.rs routes_inherit_when_isolated_from_the_defaults
route.isolated_max: node/gateway/tests/gateway/isolated.rs streams_that_opt_out_run_until_their_opt_out_ends
defaults.isolated_max: node/gateway/tests/gateway/isolated.rs streams_that_opt_out_run_until_their_opt_out_ends
limit.when_unavailable: node/gateway/tests/gateway/limits.rs without_the_cluster_a_limit_is_unavailable_and_not_ignored
route.log: tests/cluster/required_log.rs every_request_at_a_required_upstream_has_a_line_through_kills_and_a_full_disk

# What is billed.
limit.unbilled_statuses: tests/billing/unbilled.rs a_quota_bills_the_requests_whose_status_it_does_not_list

# Requests that last, or many at once.
route.on_revoke: node/gateway/tests/gateway/revoked.rs a_revoked_key_has_nothing_in_flight_once_that_is_enforced
defaults.on_revoke: node/gateway/tests/gateway/revoked.rs a_revoked_key_has_nothing_in_flight_once_that_is_enforced
route.limit_messages: node/gateway/tests/gateway/websockets.rs limit_messages_counts_each_message_as_a_request
cost.on_overrun: node/gateway/tests/gateway/costs.rs a_response_over_its_reservation_finishes_or_is_cut_off
limit.in_flight: tests/traffic/in_flight.rs a_request_without_a_place_gets_429_with_the_limits_headers
plan.in_flight: tests/traffic/in_flight/changes.rs places_follow_plans_and_overrides
limit.max_subjects: node/gateway/tests/gateway/limits.rs subjects_over_max_subjects_share_a_bucket
upstream.requests_max: node/gateway/tests/gateway/throttling.rs high_priority_goes_first_and_shed_requests_spend_no_tokens
upstream.connections_max: node/gateway/tests/gateway/upstreams.rs connections_to_an_upstream_are_bounded
suspension.suspended_max: tests/identity/suspended_responses.rs a_broken_upstream_suspends_at_most_20_of_1000_keys
gateway.connections_max: node/gateway/tests/gateway/connections.rs connections_over_the_limit_are_closed
gateway.connections_per_address_max: node/gateway/tests/gateway/bad_clients.rs connections_are_limited_per_address
gateway.requests_max: node/gateway/tests/gateway/bad_clients.rs requests_over_the_cap_are_rejected_at_once
gateway.requests_per_address_max: node/gateway/tests/gateway/client_shares.rs a_client_at_its_request_cap_leaves_capacity_for_others
gateway.lag_max: node/gateway/tests/gateway/bad_clients.rs a_lagging_worker_rejects_requests
gateway.memory_max: node/gateway/tests/gateway/bad_clients.rs a_node_short_of_memory_rejects_requests_and_connections
gateway.body_rate_min: node/gateway/tests/gateway/bad_clients.rs a_body_below_the_minimum_rate_closes_the_connection
gateway.header_timeout: node/gateway/tests/gateway/bad_clients.rs a_slow_or_truncated_head_closes_the_connection
gateway.idle_timeout: node/gateway/tests/gateway/connections.rs a_trusted_proxy_may_be_idle_for_longer_but_may_not_stall
gateway_tls.handshakes_max: node/gateway/tests/gateway/bad_clients.rs a_handshake_over_the_limit_evicts_a_pending_one
gateway_tls.handshake_timeout: node/gateway/tests/gateway/bad_clients.rs a_stalled_handshake_times_out

# Other kinds of signatures and servers.
listener.client_ca: tests/traffic/listener_tls.rs a_listener_serves_only_the_clients_of_its_current_authority
listener.hosts: tests/traffic/listener_tls.rs separate_hosts_share_neither_a_connection_nor_a_certificate
upstream.subject_alt_names: tests/traffic/listener_tls.rs a_target_needs_one_of_the_listed_names_and_a_trusted_chain
upstream.addresses: &reports tests/traffic/addresses.rs only_the_named_operator_reports_and_only_within_the_networks
addresses.operator: *reports
addresses.networks: *reports
issuer.jwks_url: tests/identity/tokens.rs the_identity_provider_is_needed_only_to_fetch_new_signing_keys
issuer.allow_http: node/resources/tests/resource_files.rs files_are_read_as_expected
issuer.public_keys: node/gateway/tests/gateway/tokens/shared_secrets.rs secrets_and_public_keys_do_not_stand_in_for_each_other
issuer.saml: node/saml/tests/assertions.rs wrapped_and_changed_assertions_are_refused
shared_secret.allow_short: node/gateway/tests/gateway/tokens/shared_secrets.rs a_short_secret_needs_an_opt_in
gateway.link_local_upstreams: node/gateway/tests/gateway/upstreams.rs link_local_targets_are_rejected

# Operators, and stored data.
file.teams: &teams tests/admin/teams/interference.rs a_team_neither_affects_others_nor_learns_about_them
team.hosts: *teams
team.prefixes: *teams
team.targets: *teams
team.uses: *teams
operator_login.issuer: &login tests/identity/operator_login.rs an_operator_logs_in_through_an_identity_provider
operator_login.client_id: *login
operator_login.groups: *login
operator_login.trust_addresses: tests/identity/operator_login.rs a_rejected_login_names_the_missing_mark_or_the_groups_that_arrived
operator_login.viewers: &groups node/src/config/login.rs a_member_of_several_groups_gets_one_grant
operator_login.operators: *groups
operator_login.security: *groups
operator_login.admins: *groups
operator_login.team_viewers: *groups
operator_login.team_operators: tests/admin/team_reads/operators.rs a_login_is_confined_to_the_team_of_its_group
encryption.key_file: tests/cluster/encryption/plaintext.rs no_planted_value_is_in_any_file_of_an_encrypted_cluster_or_its_backups
backup.encryption: &bucket tests/cluster/disaster.rs a_bucket_gets_its_virtual_host_and_encryption_headers
backup.kms_key: *bucket

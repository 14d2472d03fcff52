//! The breaks of commands, scripts and Kubernetes objects.

use crate::upgrade::{NoteCase::Test, UpgradeNote};

/// The notes that neither resources nor settings show, in the order of the changelog.
pub const COMMAND_NOTES: &[UpgradeNote] = &[
    UpgradeNote::new(
        "restored-level",
        Test("tests/cluster/upgrade/old_levels.rs", "a_recovery_raises_the_level_of_an_old_directory"),
        "A [restore or recovery](docs/restores.md#what-else-changes) raises data below level 27 to that level. The \
         data kept its level before. The upgrade notes up to 0.15.0 then apply at once, and no release before 0.15.0 \
         opens the result, so read those notes first.",
    ),
    UpgradeNote::new(
        "key-import",
        Test("tests/admin/key_edits.rs", "an_export_carries_a_pause_and_an_import_undoes_no_edit"),
        "`keys import` exits with 1 if a key exists with another secret. Revoke that key in the importing cluster. It \
         also exits with 1 (`more_access`) if a key has a scope that the file lacks, or lacks the file's pause. Run \
         `keys update` or `keys pause` there.",
    ),
    UpgradeNote::new(
        "import-guards",
        Test("node/import/tests/unknown.rs", "unknown_plugins_and_sections_close_their_routes"),
        "Files that an earlier `quorate import` wrote may lack a guard, and admit the keys of other imports. Import \
         each configuration again, and run the `apply` command that the report prints. If you applied the old file \
         with `--owner NAME`, apply the new one once with that owner and `--prune`.",
    ),
    UpgradeNote::new(
        "import-owner",
        Test("node/import/tests/sites.rs", "the_name_owns_every_resource"),
        "The output of `quorate import` names its own owner, so `apply --prune` without `--owner` no longer deletes \
         its old resources. Use the report's `--owner`.",
    ),
    UpgradeNote::new(
        "import-role",
        Test("node/import/tests/sites.rs", "routes_for_keys_need_the_role_of_the_import"),
        "After a new import from Kong, APISIX or OpenAPI, a consumer that is not in the file gets 403 on its routes. \
         Give it the role that the report names.",
    ),
    UpgradeNote::new(
        "import-secrets",
        Test("node/import/tests/sites.rs", "two_imports_share_no_secret_and_no_role_of_a_password_file"),
        "After a new import, JWT and OpenID Connect secrets have new names. Run `before-apply.sh` again.",
    ),
    UpgradeNote::new(
        "import-passwords",
        Test("node/import/tests/sites.rs", "two_imports_share_no_secret_and_no_role_of_a_password_file"),
        "After a new import from nginx or Traefik without `--site`, a password file has a new role. Add the role that \
         the remark names to its users.",
    ),
    UpgradeNote::new(
        "secret-white-space",
        Test("admin-cli/src/secrets.rs", "white_space_is_stray_only_at_the_ends_of_one_line"),
        "`secrets set` rejects a line that begins or ends with white space. Pass `--keep-white-space` if it is part \
         of the secret.",
    ),
    UpgradeNote::new(
        "minute-cursors",
        Test("raft/machine/tests/usage_ledger/retention.rs", "an_expired_minute_ends_only_the_cursor_of_its_own_limit"),
        "From level 28, expired records of a minute no longer end a cursor of all quotas. If you bill such a quota, \
         read it with `--limit`, which still reports `cursor_expired`.",
    ),
    UpgradeNote::new(
        "organisation-sign-ups",
        Test("tests/traffic/subjects.rs", "a_shared_bucket_has_the_plan_and_billing_day_that_its_members_state"),
        "A sign-up, or an update that moves a consumer into an organisation, is rejected if it would change that \
         organisation's plan or billing day. Leave the attribute out, and update the members afterwards.",
    ),
    UpgradeNote::new(
        "quota-unit",
        Test("tests/admin/losses.rs", "a_new_unit_needs_consent_only_for_a_quota_in_use"),
        "A new `unit` of a quota in use needs consent. Add `--yes`.",
    ),
    UpgradeNote::new(
        "outdated-export",
        Test("tests/admin/losses.rs", "an_export_undoes_no_later_change_and_tolerates_unrelated_ones"),
        "An export is rejected if it would replace, recreate or prune any resource that has changed since. Export \
         again. If the file is your source, remove its first line.",
    ),
    UpgradeNote::new(
        "future-revocation",
        Test("tests/admin/losses.rs", "a_revocation_rejects_later_tokens_only_with_consent_or_until_that_is_lifted"),
        "`tokens revoke --issued-before` with a time beyond the issuer's `clock_skew` needs consent. Add `--yes`, or \
         `revoke_future_tokens` in the admin API.",
    ),
    UpgradeNote::new(
        "ended-key-grants",
        Test("tests/admin/losses.rs", "a_revoked_key_names_its_credit_and_takes_no_grant"),
        "A grant to a revoked or expired key is rejected. Grant it to a valid key.",
    ),
    UpgradeNote::new(
        "idempotency-keys",
        Test("node/admin/src/write.rs", "only_a_request_with_the_same_digest_is_a_retry"),
        "In the JSON API, a call that reuses an idempotency key with other fields is a new write. This begins two \
         hours after you finalize level 28. Send the same fields in every retry.",
    ),
    UpgradeNote::new(
        "gateway-annotations",
        Test("node/kubernetes/src/tests/rules.rs", "a_load_balancers_annotation_on_the_gateway_itself_refuses_it"),
        "**A Gateway with a load balancer's key in its own `metadata.annotations` [serves \
         nothing](docs/gateway-api.md#addresses-and-certificates).** The key was ignored. Before you upgrade, look \
         for such keys with `kubectl get gateways -A -o yaml`. Remove each, or move it to \
         `spec.infrastructure.annotations` and allow it in the chart.",
    ),
    UpgradeNote::new(
        "service-address",
        Test("node/kubernetes/src/tests/rules.rs", "a_service_that_chooses_its_pods_gets_requests_at_its_own_address"),
        "A Service with `trafficDistribution`, `internalTrafficPolicy: Local` or \
         `service.kubernetes.io/topology-mode: Auto` gets the requests of the controller's routes [at its own \
         address](docs/rules/gateway-api.md#backends). Nodes balanced over all its pods before. Kubernetes now \
         chooses the pod, so `Local` fails on a host without one. Remove the setting if you do not want that.",
    ),
    UpgradeNote::new(
        "route-guard-crd",
        Test(
            "node/kubernetes/src/tests/guards.rs",
            "a_guard_keeps_its_last_targets_while_one_is_missing_or_unreadable",
        ),
        "If you set `controller.installCRD: false`, apply the new CRD of \
         [RouteGuard](docs/rules/gateway-api.md#routeguard), which has `status.targets`. `kubectl apply` now accepts \
         a misspelt field, which makes the guard invalid and closes its routes, so check the condition `Accepted`.",
    ),
    UpgradeNote::new(
        "restored-controller",
        Test(
            "node/src/command/restore/tests/kubernetes_routes.rs",
            "only_the_routes_and_policies_of_the_controller_are_left_out",
        ),
        "After a restore, the controller's routes get 404 until it has [applied its objects \
         again](docs/gateway-api.md#outages). Keep the controller running, or start it.",
    ),
    UpgradeNote::new(
        "import-gateway-api",
        Test("node/import/tests/gateway_api.rs", "the_documented_command_lists_the_kinds_of_every_known_gateway"),
        "If you checked a move with the manual's earlier command for `import gateway-api`, run [the new \
         one](docs/import-gateway-api.md). The earlier one left out other gateways' policies, so protected routes \
         looked open. An export shows them as `k8s_` routes with `authenticate: [none]`.",
    ),
    UpgradeNote::new(
        "haproxy-grpc",
        Test("tests/cluster/draining.rs", "grpc_streams_pass_through_the_shipped_haproxy_file"),
        "To use the shipped HAProxy file's support for gRPC, copy the file again, and put your addresses into its new \
         list `quorate_grpc` too. A file that you edited for gRPC keeps working.",
    ),
    UpgradeNote::new(
        "terraform-keys",
        Test("tests/tools/terraform.rs", "a_key_is_edited_in_place_and_keeps_an_operators_pause"),
        "Terraform changes the `name` or `scopes` of a [`quorate_key`](docs/terraform.md#keys-secrets-and-operators) \
         in place, which fails until you finalize level 28. It replaced the key and its secret before. To get a new \
         secret, use `terraform apply -replace`.",
    ),
    UpgradeNote::new(
        "paused-keys",
        Test("tests/admin/key_edits.rs", "a_paused_key_is_listed_explained_and_guarded_like_a_valid_one"),
        "A key's `state` can be `paused`. Make your scripts handle it before you pause a key.",
    ),
    UpgradeNote::new(
        "health-exit-code",
        Test("tests/cluster/remedies/jobs.rs", "route_harmed"),
        "`cluster health` exits with 1 while a split is rolled back, until you change the route. It also does so for \
         up to an hour after a change that makes the gateway [reject a further tenth](docs/health.md#harmed-routes) \
         of a route's requests. If the rejections are meant, run `quoratectl cluster accept-rejections REVISION` \
         after the `apply`.",
    ),
    UpgradeNote::new(
        "health-alert",
        Test("tests/tools/monitoring.rs", "each_alert_fires_alone_and_not_too_early"),
        "If you copied the alert rules, copy `QuorateHealthDegraded` again. It leaves out `split_rolled_back`, which \
         `QuorateSplitReturned` already reports.",
    ),
    UpgradeNote::new(
        "ejection-alert",
        Test("tests/tools/monitoring.rs", "each_alert_fires_alone_and_not_too_early"),
        "If you copied the alert rules, copy `QuorateTargetPassedOver` again. The earlier rule misses a target that \
         returns briefly between its ejections.",
    ),
    UpgradeNote::new(
        "inconclusive-watch",
        Test("tests/admin/gitops/watch.rs", "a_watch_does_not_pass_while_a_rare_method_has_lost_its_route"),
        "`apply --watch` is [`inconclusive`](docs/rules/changes.md#inconclusive-watches) instead of `passed` if five \
         requests of an affected route fail in a way that none did before. It still exits with 0. If a pipeline \
         requires `passed`, accept this verdict for a change that is meant to reject a few requests.",
    ),
    UpgradeNote::new(
        "explain-port",
        Test("tests/traffic/listener_tls.rs", "explain_follows_the_authority_of_the_listener_that_the_port_selects"),
        "In `explain` and policy tests, a port in the URL selects the [listener](docs/listeners.md) that has it, and \
         `http://` and `https://` imply 80 and 443. Such a test ran on the node's own ports. To keep that, add \
         `listener: default`.",
    ),
    UpgradeNote::new(
        "explain-certificate",
        Test("tests/traffic/listener_tls.rs", "explain_takes_no_certificate_for_a_listener_without_tls"),
        "`explain --certificate` on a listener without TLS is an error. Leave the certificate out.",
    ),
    UpgradeNote::new(
        "join-token-output",
        Test("admin-cli/tests/cli.rs", "command_output_matches_the_golden_files"),
        "`cluster join-token` prints only the token on standard output, and its expiry on standard error. If a script \
         reads the expiry, use `--output json`.",
    ),
    UpgradeNote::new(
        "routes-table",
        Test("admin-cli/src/resources/effective.rs", "a_list_marks_inherited_limits_and_a_rollback"),
        "The table of `routes list` can show `flood (default)` as a limit, and `old (rolled back)` as an upstream. If \
         a script parses it, use `--output json`.",
    ),
    UpgradeNote::new(
        "hashed-subjects",
        Test("tests/admin/advice.rs", "a_hash_that_is_pasted_without_its_prefix_gets_the_option_that_names_it"),
        "If a limit counts by a header, a parameter or a claim, the table of `limits report` writes `hash:` before \
         that part of a subject. If a script reads the table, use `--csv` or `--output json`, which are unchanged. \
         The bare hash of a known subject in `--subject` named another subject, and is now an error. Write `hash:` \
         before it.",
    ),
    UpgradeNote::new(
        "console-csv",
        Test("tests/admin/console/facts.rs", "the_download_has_the_rows_of_the_table"),
        "If a program reads the console's *Download as CSV*, change it. The file was that of `limits report --csv`, \
         and now has the rows and columns of the *Usage* page. For the earlier columns, run `quoratectl limits report \
         NAME --csv`.",
    ),
    UpgradeNote::new(
        "reply-fields",
        Test("tests/cluster/upgrade/interface.rs", "the_interface_of_the_last_release_remains"),
        "Replies of the admin API no longer have seven fields that only `quoratectl` 0.14.0 needed. \
         `without_sign_ups` repeated the request, and the others only said that the node has a feature. Stop reading \
         them:\
         \n  - `api AuditPolicyReply.knows_variables \"boolean\"`\
         \n  - `api FailuresReply.has_selection \"boolean\"`\
         \n  - `api FailuresReply.has_slow \"boolean\"`\
         \n  - `api ImportKeysReply.reads_ids \"boolean\"`\
         \n  - `api ListHistoryReply.without_sign_ups \"boolean\"`\
         \n  - `api NodeOutcomes.counts_all \"boolean\"`\
         \n  - `api TestPoliciesReply.knows_variables \"boolean\"`",
    ),
];

//! The breaks of commands, scripts and Kubernetes objects.

use crate::upgrade::{NoteCase::Test, NoteText, NoteTopic, UpgradeNote};

/// The notes that neither resources nor settings show.
pub const COMMAND_NOTES: &[UpgradeNote] = &[
    UpgradeNote::new(
        "restored-level",
        Test("tests/cluster/upgrade/old_levels.rs", "a_recovery_raises_the_level_of_an_old_directory"),
        NoteText {
            topic: NoteTopic::Levels,
            applies_if: "You restore a backup, or recover a data directory, whose feature level is below 27.",
            before: "The restored cluster kept the feature level of its data.",
            now: "A [restore or recovery](docs/restores.md#what-else-changes) raises the data to level 27. The upgrade \
                notes of all releases up to 0.15.0 then apply at once, and no release before 0.15.0 can open the \
                result.",
            step: "Before you restore, read the upgrade notes of each release since the one that wrote the data.",
        },
    ),
    UpgradeNote::new(
        "key-import",
        Test("tests/admin/key_edits.rs", "an_export_carries_a_pause_and_an_import_undoes_no_edit"),
        NoteText {
            topic: NoteTopic::Keys,
            applies_if: "A script runs `quoratectl keys import`, for example to copy keys to a second cluster.",
            before: "If a key already existed with another secret, the command kept that secret, printed a warning and \
                exited with 0.",
            now: "The command imports the other keys, names the key that differs, and exits with 1. It also exits with \
                1, and the error `more_access`, if an existing key has a scope that the file does not give it, or is \
                paused only in the file.",
            step: "In the importing cluster, revoke a key that has another secret. After `more_access`, run `keys \
                update` or `keys pause` there, so that the key matches the file.",
        },
    ),
    UpgradeNote::new(
        "import-guards",
        Test("node/import/tests/unknown.rs", "unknown_plugins_and_sections_close_their_routes"),
        NoteText {
            topic: NoteTopic::Imports,
            applies_if: "You have applied files that an earlier release's `quorate import` wrote.",
            before: "The importer could leave a route open although an unknown directive or plugin protected it, such \
                as nginx's `shib_request`. The keys of one import also opened the routes of other imports.",
            now: "The importer blocks the routes of every directive or plugin that it does not know to be harmless, \
                and keeps the keys of different imports apart. Files that you imported earlier still have both faults.",
            step: "Import each configuration again, and run the `apply` command that the importer's report prints. If \
                you applied the old file with `--owner NAME`, apply the new file once with that owner and `--prune`.",
        },
    ),
    UpgradeNote::new(
        "import-owner",
        Test("node/import/tests/sites.rs", "the_name_owns_every_resource"),
        NoteText {
            topic: NoteTopic::Imports,
            applies_if: "You apply the output of `quorate import` with `--prune`, and without `--owner`.",
            before: "The imported resources had no owner, so `apply --prune` deleted those that a later import no \
                longer contained.",
            now: "The output names an [owner](docs/teams.md#owners) for its resources, and `apply --prune` without \
                `--owner` does not delete them.",
            step: "Pass the `--owner` that the importer's report prints.",
        },
    ),
    UpgradeNote::new(
        "import-role",
        Test("node/import/tests/sites.rs", "routes_for_keys_need_the_role_of_the_import"),
        NoteText {
            topic: NoteTopic::Imports,
            applies_if: "You import from Kong, APISIX or OpenAPI again, and some consumers of those routes are not in \
                the imported file.",
            before: "A consumer did not have to come from the import to call the imported routes.",
            now: "The imported routes require a role that is named after the import. A consumer without that role gets \
                403.",
            step: "Give those consumers the role that the importer's report names.",
        },
    ),
    UpgradeNote::new(
        "import-secrets",
        Test("node/import/tests/sites.rs", "two_imports_share_no_secret_and_no_role_of_a_password_file"),
        NoteText {
            topic: NoteTopic::Imports,
            applies_if: "You import a configuration again that has JWT or OpenID Connect secrets.",
            before: "A secret was named only after its consumer or client, so a second import could overwrite a secret \
                of the first.",
            now: "A secret's name also depends on the import's name, so the new file refers to secrets that your \
                cluster does not have yet.",
            step: "Before you apply the new file, run the script `before-apply.sh` that the import writes into its \
                `--secrets` folder.",
        },
    ),
    UpgradeNote::new(
        "import-passwords",
        Test("node/import/tests/sites.rs", "two_imports_share_no_secret_and_no_role_of_a_password_file"),
        NoteText {
            topic: NoteTopic::Imports,
            applies_if: "You import from nginx or Traefik again without `--site`, and the configuration has a password \
                file.",
            before: "The role for the users of a password file depended only on the file's path, so two imports could \
                share that role.",
            now: "The role also depends on the import's name. The users that you imported earlier lack the new role.",
            step: "Give the users of the password file the role that the importer's report names.",
        },
    ),
    UpgradeNote::new(
        "secret-white-space",
        Test("admin-cli/src/secrets.rs", "white_space_is_stray_only_at_the_ends_of_one_line"),
        NoteText {
            topic: NoteTopic::Keys,
            applies_if: "You set a one-line secret that begins or ends with white space.",
            before: "`quoratectl secrets set` stored the white space as part of the secret.",
            now: "The command rejects the secret. It still accepts and removes a single final newline.",
            step: "Remove the white space, or pass `--keep-white-space` if it is part of the secret.",
        },
    ),
    UpgradeNote::new(
        "minute-cursors",
        Test("raft/machine/tests/usage_ledger/retention.rs", "an_expired_minute_ends_only_the_cursor_of_its_own_limit"),
        NoteText {
            topic: NoteTopic::Limits,
            applies_if: "A billing job reads the [usage records](docs/billing.md#records) of all quotas with one \
                cursor, and you bill a quota per minute.",
            before: "If records of the quota per minute expired before the job had read them, the job failed with \
                `cursor_expired`.",
            now: "Once you finalize the upgrade, the job continues without the expired records, and only a notice on \
                standard error names the quota.",
            step: "Read the quota per minute separately, with `--limit NAME`. A cursor of that one quota still fails \
                with `cursor_expired` if it has missed records.",
        },
    ),
    UpgradeNote::new(
        "organisation-sign-ups",
        Test("tests/traffic/subjects.rs", "a_shared_bucket_has_the_plan_and_billing_day_that_its_members_state"),
        NoteText {
            topic: NoteTopic::Limits,
            applies_if: "Your sign-up service sets a plan or a billing day on consumers that join an \
                [organisation](docs/limits.md#organisations).",
            before: "A new member could change the plan or the billing day of the whole organisation.",
            now: "The cluster rejects a sign-up that would change either, with the error `changes_organisation`. It \
                also rejects an update that would do so by moving a consumer into the organisation.",
            step: "Leave the plan and the billing day out when a consumer joins. To change them for the organisation, \
                update its members afterwards.",
        },
    ),
    UpgradeNote::new(
        "quota-unit",
        Test("tests/admin/losses.rs", "a_new_unit_needs_consent_only_for_a_quota_in_use"),
        NoteText {
            topic: NoteTopic::Limits,
            applies_if: "A pipeline changes the `unit` of a quota that is in use.",
            before: "`apply` made the change without asking, although a new unit restarts the quota's counts.",
            now: "The change needs your [consent](docs/resources.md#consent).",
            step: "Add `--yes` to that `apply`.",
        },
    ),
    UpgradeNote::new(
        "outdated-export",
        Test("tests/admin/losses.rs", "an_export_undoes_no_later_change_and_tolerates_unrelated_ones"),
        NoteText {
            topic: NoteTopic::Scripts,
            applies_if: "You edit the output of `quoratectl export`, and apply it.",
            before: "`apply` rejected an outdated export only if it would undo a later change to a sign-up. It \
                overwrote later changes to all other resources.",
            now: "`apply` rejects an export that would replace, recreate or prune any resource that has changed since \
                the export was made, even with `--yes`.",
            step: "Export again, and repeat your edit. If you keep the file as the source of your configuration, \
                remove its first line, which names the exported revision.",
        },
    ),
    UpgradeNote::new(
        "future-revocation",
        Test("tests/admin/losses.rs", "a_revocation_rejects_later_tokens_only_with_consent_or_until_that_is_lifted"),
        NoteText {
            topic: NoteTopic::Tokens,
            applies_if: "A script runs `quoratectl tokens revoke --issued-before` with a time in the future.",
            before: "The command accepted the time without asking, although the gateway then rejects newly issued \
                tokens until that time.",
            now: "A time that is further ahead than the issuer's `clock_skew` needs your consent.",
            step: "If you mean such a time, add `--yes`. In the admin API, set `revoke_future_tokens`.",
        },
    ),
    UpgradeNote::new(
        "ended-key-grants",
        Test("tests/admin/losses.rs", "a_revoked_key_names_its_credit_and_takes_no_grant"),
        NoteText {
            topic: NoteTopic::Limits,
            applies_if: "A script grants quota or credit to single keys, under a quota with `per: key`.",
            before: "A grant to a revoked or expired key succeeded, although no request could spend it.",
            now: "The cluster rejects such a grant.",
            step: "Make the grant to a valid key.",
        },
    ),
    UpgradeNote::new(
        "idempotency-keys",
        Test("node/admin/src/write.rs", "only_a_request_with_the_same_digest_is_a_retry"),
        NoteText {
            topic: NoteTopic::Scripts,
            applies_if: "A program sends idempotency keys to the JSON admin API.",
            before: "A call that reused an idempotency key could be taken for a retry even if its fields differed. It \
                then returned 200 and changed nothing.",
            now: "A call that reuses an idempotency key with different fields is carried out as a new write. This \
                begins two hours after you finalize the upgrade.",
            step: "Send exactly the same fields in every retry of a call.",
        },
    ),
    UpgradeNote::new(
        "gateway-annotations",
        Test("node/kubernetes/src/tests/rules.rs", "a_load_balancers_annotation_on_the_gateway_itself_refuses_it"),
        NoteText {
            topic: NoteTopic::Kubernetes,
            applies_if: "A Gateway has an annotation for a cloud load balancer, such as \
                `service.beta.kubernetes.io/aws-load-balancer-internal`, in its own `metadata.annotations`.",
            before: "The controller ignored the annotation, so a Gateway that asked for an internal load balancer \
                could get a public one.",
            now: "The controller refuses the Gateway, which then [serves no \
                requests](docs/gateway-api.md#addresses-and-certificates).",
            step: "Before you upgrade, look for such annotations with `kubectl get gateways -A -o yaml`. Remove each \
                one, or move it to `spec.infrastructure.annotations` and list its key in the chart's \
                `controller.service.allowedAnnotations`.",
        },
    ),
    UpgradeNote::new(
        "service-address",
        Test("node/kubernetes/src/tests/rules.rs", "a_service_that_chooses_its_pods_gets_requests_at_its_own_address"),
        NoteText {
            topic: NoteTopic::Kubernetes,
            applies_if: "A backend Service has `trafficDistribution`, `internalTrafficPolicy: Local` or the annotation \
                `service.kubernetes.io/topology-mode: Auto`.",
            before: "Quorate's nodes ignored these settings, and balanced requests over all pods of the Service.",
            now: "The nodes send requests to [the Service's own address](docs/rules/gateway-api.md#backends), and \
                Kubernetes chooses the pod. With `Local`, requests fail on a host that runs no pod of the Service.",
            step: "To keep the balancing over all pods, remove the setting from the Service.",
        },
    ),
    UpgradeNote::new(
        "route-guard-crd",
        Test(
            "node/kubernetes/src/tests/guards.rs",
            "a_guard_keeps_its_last_targets_while_one_is_missing_or_unreadable",
        ),
        NoteText {
            topic: NoteTopic::Kubernetes,
            applies_if: "You use [RouteGuards](docs/rules/gateway-api.md#routeguard).",
            before: "Kubernetes rejected or dropped a misspelt field of a RouteGuard, and the CRD had no \
                `status.targets`.",
            now: "`kubectl apply` accepts a misspelt field. The controller then treats the RouteGuard as invalid, and \
                the routes that it protects reject all requests. The controller records a RouteGuard's targets in \
                `status.targets`.",
            step: "If you set `controller.installCRD: false` in the chart, apply the new CRD yourself. After each edit \
                of a RouteGuard, check its condition `Accepted`.",
        },
    ),
    UpgradeNote::new(
        "restored-controller",
        Test(
            "node/src/command/restore/tests/kubernetes_routes.rs",
            "only_the_routes_and_policies_of_the_controller_are_left_out",
        ),
        NoteText {
            topic: NoteTopic::Kubernetes,
            applies_if: "You restore a backup of a cluster whose routes the controller manages.",
            before: "The restored cluster served the controller's routes as the backup had them, even routes that had \
                since been protected or deleted in Kubernetes.",
            now: "A restore leaves the controller's routes out. Their requests get 404 until the controller has \
                [applied its objects again](docs/gateway-api.md#outages).",
            step: "Keep the controller running during a restore, or start it directly afterwards.",
        },
    ),
    UpgradeNote::new(
        "import-gateway-api",
        Test("node/import/tests/gateway_api.rs", "the_documented_command_lists_the_kinds_of_every_known_gateway"),
        NoteText {
            topic: NoteTopic::Kubernetes,
            applies_if: "You moved from another Gateway API implementation, and checked the move with `quorate import \
                gateway-api` as the manual described it.",
            before: "The manual's `kubectl get` command left out the other gateway's policies. The import therefore \
                did not warn of routes that only those policies protected, and Quorate serves such routes without a \
                credential.",
            now: "The manual's commands also read the policies of other gateways, and the import names each route that \
                they may protect.",
            step: "Run [the new commands](docs/import-gateway-api.md), and protect the routes that the import names. \
                In `quoratectl export`, the controller's open routes have names that begin with `k8s_`, and \
                `authenticate: [none]`.",
        },
    ),
    UpgradeNote::new(
        "haproxy-grpc",
        Test("tests/cluster/draining.rs", "grpc_streams_pass_through_the_shipped_haproxy_file"),
        NoteText {
            topic: NoteTopic::Balancing,
            applies_if: "You send gRPC through HAProxy, with a copy of the shipped file `deploy/haproxy/haproxy.cfg`.",
            before: "The file passed gRPC only after you had edited each `server` line.",
            now: "The file passes gRPC through a new backend, `quorate_grpc`. A copy that you have edited for gRPC \
                keeps working.",
            step: "To use the new backend, copy the file again, and put your nodes' addresses into `quorate_grpc` as \
                well as into the other backends.",
        },
    ),
    UpgradeNote::new(
        "terraform-keys",
        Test("tests/tools/terraform.rs", "a_key_is_edited_in_place_and_keeps_an_operators_pause"),
        NoteText {
            topic: NoteTopic::Keys,
            applies_if: "You change the `name` or `scopes` of a \
                [`quorate_key`](docs/terraform.md#keys-secrets-and-operators) in Terraform.",
            before: "Terraform replaced the key, so the key got a new secret.",
            now: "Terraform changes the key in place, and the secret stays the same. Such a change fails until you \
                finalize the upgrade.",
            step: "Finalize the upgrade before you change these arguments. To get a new secret, use `terraform apply \
                -replace`.",
        },
    ),
    UpgradeNote::new(
        "paused-keys",
        Test("tests/admin/key_edits.rs", "a_paused_key_is_listed_explained_and_guarded_like_a_valid_one"),
        NoteText {
            topic: NoteTopic::Keys,
            applies_if: "A script reads the `state` of keys.",
            before: "A key could not be paused.",
            now: "After `quoratectl keys pause`, a key's `state` is `paused`.",
            step: "Make your scripts handle the state `paused` before you pause a key.",
        },
    ),
    UpgradeNote::new(
        "health-exit-code",
        Test("tests/cluster/remedies/jobs.rs", "route_harmed"),
        NoteText {
            topic: NoteTopic::Monitoring,
            applies_if: "A script or a monitor reads the exit code of `quoratectl cluster health`.",
            before: "The exit code stayed 0 after the automatic rollback of a route's `split`, and after a change that \
                made the gateway reject more of a route's requests.",
            now: "The command exits with 1 while a `split` is rolled back. It also exits with 1 for up to an hour \
                after a change that makes the gateway [reject a further tenth](docs/health.md#harmed-routes) of a \
                route's requests.",
            step: "After the rollback of a `split`, change that route to end the warning. If a change is meant to \
                reject requests, run `quoratectl cluster accept-rejections REVISION` after its `apply`.",
        },
    ),
    UpgradeNote::new(
        "health-alert",
        Test("tests/tools/monitoring.rs", "each_alert_fires_alone_and_not_too_early"),
        NoteText {
            topic: NoteTopic::Monitoring,
            applies_if: "You have copied the Prometheus alert rules from `deploy/prometheus/quorate.rules.yml`.",
            before: "When a route's `split` was rolled back, only the alert `QuorateSplitReturned` fired.",
            now: "The rollback is also the health warning `split_rolled_back`, so your copy of `QuorateHealthDegraded` \
                fires too. The new rule leaves that warning out.",
            step: "Copy the rule `QuorateHealthDegraded` again.",
        },
    ),
    UpgradeNote::new(
        "ejection-alert",
        Test("tests/tools/monitoring.rs", "each_alert_fires_alone_and_not_too_early"),
        NoteText {
            topic: NoteTopic::Monitoring,
            applies_if: "You have copied the Prometheus alert rule `QuorateTargetPassedOver`.",
            before: "The alert fired when an upstream had ejected targets for 15 minutes without a break.",
            now: "A target that is ejected for its 5xx responses returns briefly at least every 5 minutes, so your \
                copy of the rule misses it. The new rule ignores these brief returns.",
            step: "Copy the rule `QuorateTargetPassedOver` again.",
        },
    ),
    UpgradeNote::new(
        "inconclusive-watch",
        Test("tests/admin/gitops/watch.rs", "a_watch_does_not_pass_while_a_rare_method_has_lost_its_route"),
        NoteText {
            topic: NoteTopic::Scripts,
            applies_if: "A pipeline reads the verdict of `quoratectl apply --watch`.",
            before: "The verdict was `passed` even if a change failed every request of one kind, as long as these were \
                under a tenth of the route's requests.",
            now: "The verdict is [`inconclusive`](docs/rules/changes.md#inconclusive-watches) if five requests of an \
                affected route fail in a way that none did before the change. The command still exits with 0.",
            step: "If your pipeline requires `passed`, let it also accept `inconclusive` for a change that is meant to \
                reject a few requests.",
        },
    ),
    UpgradeNote::new(
        "explain-port",
        Test("tests/traffic/listener_tls.rs", "explain_follows_the_authority_of_the_listener_that_the_port_selects"),
        NoteText {
            topic: NoteTopic::Scripts,
            applies_if: "You have [listeners](docs/listeners.md), and give full URLs to `quoratectl explain` or in the \
                cases of policy tests.",
            before: "Unless you named a listener, the request was decided as if it had arrived on the node's own HTTP \
                or HTTPS port.",
            now: "The port in the URL selects the listener that has this port. `http://` implies port 80, and \
                `https://` port 443.",
            step: "To keep the old result, add `listener: default` to the test case, or pass `--listener default` to \
                `explain`.",
        },
    ),
    UpgradeNote::new(
        "explain-certificate",
        Test("tests/traffic/listener_tls.rs", "explain_takes_no_certificate_for_a_listener_without_tls"),
        NoteText {
            topic: NoteTopic::Scripts,
            applies_if: "You run `quoratectl explain --certificate` for a listener without TLS.",
            before: "The command accepted the certificate, although no client can present one on that listener.",
            now: "The command fails.",
            step: "Leave `--certificate` out.",
        },
    ),
    UpgradeNote::new(
        "join-token-output",
        Test("admin-cli/tests/cli.rs", "command_output_matches_the_golden_files"),
        NoteText {
            topic: NoteTopic::Scripts,
            applies_if: "A script reads the output of `quoratectl cluster join-token`.",
            before: "Standard output had the token, followed by a sentence about its expiry.",
            now: "Standard output has only the token. The sentence goes to standard error.",
            step: "If the script needs the expiry, pass `--output json` and read `expires_at`.",
        },
    ),
    UpgradeNote::new(
        "routes-table",
        Test("admin-cli/src/resources/effective.rs", "a_list_marks_inherited_limits_and_a_rollback"),
        NoteText {
            topic: NoteTopic::Scripts,
            applies_if: "A script parses the table that `quoratectl routes list` prints.",
            before: "The table showed only the limits and upstreams that each route itself lists.",
            now: "The table also shows an inherited limit, as in `flood (default)`, and marks an upstream of a `split` \
                that was rolled back, as in `old (rolled back)`.",
            step: "Make the script read `--output json`.",
        },
    ),
    UpgradeNote::new(
        "hashed-subjects",
        Test("tests/admin/advice.rs", "a_hash_that_is_pasted_without_its_prefix_gets_the_option_that_names_it"),
        NoteText {
            topic: NoteTopic::Limits,
            applies_if: "A limit counts by a header, a parameter or a claim, and a script reads the table of \
                `quoratectl limits report` or passes its subjects to `--subject`.",
            before: "The table showed such a value as the bare digits of its hash. `--subject DIGITS` hashed those \
                digits again, so a grant succeeded but reached no caller.",
            now: "The table shows `hash:DIGITS`. If the digits are the hash of a known subject, `--subject DIGITS` is \
                an error. The output of `--csv` and `--output json` is unchanged.",
            step: "Make scripts read `--csv` or `--output json` instead of the table, and pass a hash as `--subject \
                hash:DIGITS`.",
        },
    ),
    UpgradeNote::new(
        "console-csv",
        Test("tests/admin/console/facts.rs", "the_download_has_the_rows_of_the_table"),
        NoteText {
            topic: NoteTopic::Limits,
            applies_if: "A program reads the file from *Download as CSV* on the console's *Usage* page.",
            before: "The file was the same as the output of `quoratectl limits report --csv`.",
            now: "The file has the rows and columns that the *Usage* page shows.",
            step: "Adapt the program, or get the earlier columns with `quoratectl limits report NAME --csv`.",
        },
    ),
    UpgradeNote::new(
        "reply-fields",
        Test("tests/cluster/upgrade/interface.rs", "the_interface_of_the_last_release_remains"),
        NoteText {
            topic: NoteTopic::Scripts,
            applies_if: "A program reads fields of the admin API's replies that only `quoratectl` 0.14.0 needed.",
            before: "Replies had seven such fields. `without_sign_ups` repeated a field of the request, and the others \
                only said that the node supports a feature.",
            now: "Replies no longer have these fields:\
                \n    - `api AuditPolicyReply.knows_variables \"boolean\"`\
                \n    - `api FailuresReply.has_selection \"boolean\"`\
                \n    - `api FailuresReply.has_slow \"boolean\"`\
                \n    - `api ImportKeysReply.reads_ids \"boolean\"`\
                \n    - `api ListHistoryReply.without_sign_ups \"boolean\"`\
                \n    - `api NodeOutcomes.counts_all \"boolean\"`\
                \n    - `api TestPoliciesReply.knows_variables \"boolean\"`",
            step: "Stop reading these fields. Every node now supports the features that they announced.",
        },
    ),
];

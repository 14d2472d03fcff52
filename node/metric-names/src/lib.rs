//! The name, labels and meaning of every metric. Code records a metric by its constant here, and `docs/metrics.md` and the
//! `HELP` lines take their words from this table. Names and labels are stable across releases.

/// What the manual says about a metric.
#[derive(Clone, Copy, Debug)]
pub struct MetricDescription {
    /// The heading under which it is listed.
    pub section: &'static str,
    /// Its name.
    pub name: &'static str,
    /// The names of its labels.
    pub labels: &'static [&'static str],
    /// What it measures, in Markdown.
    pub meaning: &'static str,
}

/// Declares a constant for each name, and [`ALL`].
macro_rules! metrics {
    ($($section:literal { $($constant:ident: $name:literal, $labels:expr, $meaning:literal;)+ })+) => {
        $($(
            #[doc = concat!("`", $name, "`")]
            pub const $constant: &str = $name;
        )+)+

        /// All metrics, in the order of the manual.
        pub const ALL: &[MetricDescription] =
            &[$($(MetricDescription { section: $section, name: $name, labels: &$labels, meaning: $meaning },)+)+];
    };
}

metrics! {
    "Requests" {
        REQUESTS_TOTAL: "quorate_requests_total", ["route", "status", "decision"],
            "Requests that got a response. `route` is empty if no route matched.";
        CONSUMER_REQUESTS_TOTAL: "quorate_consumer_requests_total", ["consumer", "class"],
            "Requests of each consumer, by the class of their status, such as `5xx`. Only with [`consumer_metrics_max`](metrics.md#requests-by-consumer).";
        REQUEST_DURATION_SECONDS: "quorate_request_duration_seconds", ["route", "worker"],
            "Time from the first byte of the request to the last byte of the response headers.";
        ROUTE_SLOW: "quorate_route_slow", ["route", "cause"],
            "1 while the route is [much slower than usual](rules/logs.md#slow-routes-and-targets) on this node. `cause` is where the time goes: `upstream`, `limit` or `gateway`.";
        STAGE_DURATION_SECONDS: "quorate_stage_duration_seconds", ["stage", "worker"],
            "Time that a request spent in each stage of the gateway.";
        BODY_BYTES_TOTAL: "quorate_body_bytes_total", ["direction"],
            "Body bytes, in and out.";
        INVALID_REQUESTS_TOTAL: "quorate_invalid_requests_total", ["route", "mode", "reason"],
            "Requests that failed [validation](validation.md). With `mode=\"report\"` they were forwarded anyway.";
        INVALID_RESPONSES_TOTAL: "quorate_invalid_responses_total", ["route", "mode", "reason"],
            "Responses that do not match [their API description](validation.md#response-validation). With `mode=\"report\"` they were delivered anyway.";
        FIREWALL_DENIED_TOTAL: "quorate_firewall_denied_total", ["route", "mode", "reason"],
            "Requests that the [firewall](firewall.md) denied. With `mode=\"report\"` they were forwarded anyway. `reason` is `firewall`, `answer-firewall` for a response, or the reason why inspection was not possible.";
        FIREWALL_RULES: "quorate_firewall_rules", ["digest"],
            "Active firewall rules. Nodes with the same rules have the same `digest`. Earlier digests have the value 0.";
        FIREWALL_RELOAD_FAILED: "quorate_firewall_reload_failed", [],
            "1 if the rule files could not be reloaded, so the previous rules are still in use.";
        REFUSALS_TOTAL: "quorate_refusals_total", ["problem", "reason"],
            "Requests that the gateway itself rejected, by the problem reported to the client and the underlying [reason](reasons.md).";
        ROUTE_ERRORS_TOTAL: "quorate_route_errors_total", ["route", "status", "reason"],
            "Responses with a status of 400 or more, responses whose body failed upstream, and gRPC calls that ended with a server error (`grpc-error`). `reason` is the gateway's [reason](reasons.md), and empty if the status is the upstream's own. An unregistered status is counted as `4xx` or `5xx`.";
        PREFLIGHTS_DENIED_TOTAL: "quorate_preflights_denied_total", ["route"],
            "Preflights whose origin, method or headers the route's `cors` does not allow. The browser then sends no request.";
        HTTP2_FLOODS_TOTAL: "quorate_http2_floods_total", [],
            "HTTP/2 connections closed for sending too many frames that request nothing.";
        KEY_NOTICES_TOTAL: "quorate_key_notices_total", ["result"],
            "[Webhook](keys.md#expiry-notices) messages about expiring keys: `sent` or `failed`.";
        USAGE_NOTICES_TOTAL: "quorate_usage_notices_total", ["result"],
            "Webhook messages about [thresholds of quotas](billing.md#notices) and [suspensions](suspensions.md#notices): `sent` or `failed`.";
        ISSUER_KEY_FETCHES_TOTAL: "quorate_issuer_key_fetches_total", ["issuer", "result"],
            "Fetches of an [issuer's keys](tokens.md#issuer-keys) by this node as leader: `done` or `failed`.";
        ISSUER_KEYS_FETCHED_TIMESTAMP_SECONDS: "quorate_issuer_keys_fetched_timestamp_seconds", ["issuer"],
            "Unix time at which this node, as leader, last fetched an issuer's keys; 0 if it is not the leader. Take the maximum over all nodes.";
        CREDENTIAL_CHECKS_TOTAL: "quorate_credential_checks_total", ["kind", "result"],
            "Expensive credential checks, `done` or `failed`: hashing a `password`, or asking the issuer about a `token`. A high rate means new clients, or guessing.";
        FORBID_FAILURES_TOTAL: "quorate_forbid_failures_total", ["policy"],
            "Requests that were denied because a `forbid` of this policy could not be evaluated.";
        REQUESTS_CUT_TOTAL: "quorate_requests_cut_total", [],
            "In-flight requests cancelled because their credential became invalid, the policies denied them or their node was cut off.";
        REQUESTS_IN_FLIGHT: "quorate_requests_in_flight", [],
            "Requests that the node is processing now.";
        UPSTREAM_REQUESTS_TOTAL: "quorate_upstream_requests_total", ["upstream", "status"],
            "Requests sent to an upstream, by the status of its response; `none` if it received the request but did not respond.";
        UPSTREAM_DURATION_SECONDS: "quorate_upstream_duration_seconds", ["upstream", "worker"],
            "Time from sending a request to receiving the upstream's response headers.";
        UPSTREAM_REQUESTS_IN_FLIGHT: "quorate_upstream_requests_in_flight", ["upstream", "worker"],
            "Requests that an upstream is processing now, sampled once a second.";
        UPSTREAM_CONNECTS_TOTAL: "quorate_upstream_connects_total", ["upstream", "outcome"],
            "Connection attempts to upstreams.";
        UPSTREAM_REPEATS_TOTAL: "quorate_upstream_repeats_total", ["upstream"],
            "Retried requests: an idle connection turned out to be closed, or a target did not respond ([retries](upstreams.md#ejection-and-retries)).";
        UPSTREAM_TARGETS: "quorate_upstream_targets", ["upstream", "state"],
            "Healthy (`well`) and ejected (`passed_over`) targets, as this node sees them.";
        UPSTREAM_SLOW_TARGETS: "quorate_upstream_slow_targets", ["upstream"],
            "Targets that are [much slower than usual](rules/logs.md#slow-routes-and-targets) on this node, for at least one route.";
        UPSTREAM_REQUESTS_MAX: "quorate_upstream_requests_max", ["upstream"],
            "Current cap on concurrent requests to the upstream, if it has a [`requests_max`](upstreams.md#concurrency-limits).";
        UPSTREAM_SHED_TOTAL: "quorate_upstream_shed_total", ["upstream", "priority"],
            "Requests rejected because the upstream was at its cap on concurrent requests.";
        DNS_FAILURES_TOTAL: "quorate_dns_failures_total", ["name"],
            "Failed [DNS lookups](rules/traffic.md#dns-results) of targets, other nodes and outside servers. The last good result stays in use.";
        CONNECTIONS: "quorate_connections", ["listener"],
            "Open client connections.";
        CONNECTIONS_REFUSED_TOTAL: "quorate_connections_refused_total", ["listener", "reason"],
            "New connections closed immediately, because every existing one had a request in progress ([connections](connections.md#connections)). `listener` is `plain`, `tls`, `decisions`, `cluster` or `ops`. `reason` names the [limit](reasons.md#connections).";
        CONNECTIONS_EVICTED_TOTAL: "quorate_connections_evicted_total", ["listener", "reason"],
            "Idle connections closed to admit a new one, with the same reasons as for refused connections. If it keeps growing, clients are opening connections without using them.";
        CACHE_REQUESTS_TOTAL: "quorate_cache_requests_total", ["route", "result"],
            "Requests on routes with a [cache](cache.md): `hit`, `stale`, `revalidated`, `miss` or `bypass`.";
        CACHE_BYTES: "quorate_cache_bytes", ["route"],
            "Memory used by a route's cached responses.";
        CACHE_RESPONSES: "quorate_cache_responses", ["route"],
            "Cached responses of a route.";
        CACHE_EVICTIONS_TOTAL: "quorate_cache_evictions_total", ["route"],
            "Cached responses evicted to free space for others.";
        CACHE_INVALIDATIONS_LOST_TOTAL: "quorate_cache_invalidations_lost_total", [],
            "[Cache invalidations](cache.md#invalidation) that did not reach another node.";
        SPLIT_RETURNS: "quorate_split_returns", [],
            "Routes whose [split](routes.md#canary-releases) was rolled back, and that have not been changed since.";
        FORWARD_AUTH_REQUESTS_TOTAL: "quorate_forward_auth_requests_total", ["route", "outcome"],
            "Requests to an [authorization service](forward-auth.md), by outcome: `admitted`, `denied`, or `failed` without a verdict.";
        MIRRORED_REQUESTS_TOTAL: "quorate_mirrored_requests_total", ["route", "outcome"],
            "[Mirrored requests](routes.md#mirrored-requests), by outcome: `answered` by the mirror upstream, `failed`, or `left-out`.";
        TLS_HANDSHAKES_FAILED_TOTAL: "quorate_tls_handshakes_failed_total", ["reason"],
            "Failed TLS handshakes with clients, by [reason](reasons.md#tls-handshakes).";
        CLIENTS_STALLED_TOTAL: "quorate_clients_stalled_total", ["waiting_for"],
            "Connections or HTTP/2 streams closed because the client was too slow: in the TLS handshake (`handshake`), in sending the PROXY protocol header (`proxy-header`), the request headers (`head`) or the request body (`body`), or in reading the response (`answer`).";
        WORKER_LAG_SECONDS: "quorate_worker_lag_seconds", ["worker"],
            "Event loop lag of the worker, measured twenty times a second, or four times while it has no connections. A new request waits this long before the worker handles it. Above `lag_max`, requests are rejected.";
        MEMORY_BYTES: "quorate_memory_bytes", [],
            "Memory that the process has allocated (`RssAnon`).";
        MEMORY_MAX_BYTES: "quorate_memory_max_bytes", [],
            "The `memory_max` setting. Above this much memory, requests are rejected.";
        ACCESS_LOG_DROPPED_TOTAL: "quorate_access_log_dropped_total", [],
            "Access log lines [dropped](rules/waits.md#logs) because the destination was too slow, or could not be written.";
        LOG_DROPPED_TOTAL: "quorate_log_dropped_total", [],
            "Lines of the node's own log that were dropped for the same reasons.";
        TELEMETRY_DROPPED_TOTAL: "quorate_telemetry_dropped_total", ["signal"],
            "Traces, metrics or log records that the [OpenTelemetry collector](telemetry.md) did not accept.";
        ROUTES: "quorate_routes", [],
            "Active routes.";
        RESOURCES_UNREADABLE: "quorate_resources_unreadable", [],
            "Stored resources that this release cannot read. Requests to the affected routes are rejected.";
    }
    "Limits" {
        LIMIT_REFUSALS_TOTAL: "quorate_limit_refusals_total", ["limit", "mode"],
            "Requests that a limit rejected or, with `mode=\"shadow\"`, would have rejected.";
        LIMIT_UNAVAILABLE_TOTAL: "quorate_limit_unavailable_total", ["limit", "mode"],
            "Requests rejected with `limit-unavailable` or, with `mode=\"shadow\"`, requests that could not be counted.";
        LIMIT_OVERFLOWS_TOTAL: "quorate_limit_overflows_total", ["limit"],
            "Requests counted in the shared overflow bucket, because the limit had more callers than `max_subjects`.";
        COST_CHARGED_TOTAL: "quorate_cost_charged_total", ["limit"],
            "Total cost of [metered calls](costs.md), in the unit of the limit. This and the next two counters lag by up to a second.";
        COST_RETURNED_TOTAL: "quorate_cost_returned_total", ["limit"],
            "Tokens that metered calls reserved but did not use.";
        COST_OWED_TOTAL: "quorate_cost_owed_total", ["limit"],
            "Cost of metered calls beyond their reservations. If it grows, `reserve` is too low.";
        LIMIT_WAITS_TOTAL: "quorate_limit_waits_total", ["result"],
            "Requests that waited because the node held no tokens or no place for them: `admitted`, `refused`, or `dry`, which means `limit-unavailable` unless the limit then counts locally.";
        OPT_OUT_REQUESTS_TOTAL: "quorate_opt_out_requests_total", ["opt_out"],
            "Requests admitted [without the cluster](outages.md): `when_isolated`, `when_unavailable` or `serve_isolated`. One request can count under two.";
        SERVE_ISOLATED: "quorate_serve_isolated", [],
            "1 while `quorate serve-isolated` is in effect on this node.";
        LIMIT_UNBOOKED_TOKENS: "quorate_limit_unbooked_tokens", [],
            "Quota tokens that this node admitted without the cluster, and that the cluster has not booked yet.";
        LIMIT_WAIT_SECONDS: "quorate_limit_wait_seconds", [],
            "Time that requests waited because the node held no tokens or no place for them.";
        LIMIT_WAITING: "quorate_limit_waiting", [],
            "Requests that are waiting for a limit now.";
        LIMIT_SLOTS: "quorate_limit_slots", [],
            "Buckets of cluster-wide limits in use on this node, without a quota's resting shares.";
        LIMIT_SLOTS_REFUSED_TOTAL: "quorate_limit_slots_refused_total", [],
            "New buckets rejected because the node has reached its maximum number of buckets.";
        LIMIT_STRANDED_TOKENS: "quorate_limit_stranded_tokens", [],
            "Unspent tokens in the allowances and standing shares that this node holds.";
        QUOTA_HELD_TOKENS: "quorate_quota_held_tokens", ["limit"],
            "Tokens of a quota that all nodes hold and have not reported as spent, over all subjects. Every node reports the same sum, and takes a second for each 4,000 subjects to update it.";
        QUOTA_UNCONFIRMED_TOKENS: "quorate_quota_unconfirmed_tokens", ["limit"],
            "Tokens of a quota that nodes held when they lost their lease, over all subjects. They are neither available nor used. Every node reports the same sum.";
        LIMIT_SHARES: "quorate_limit_shares", [],
            "Standing shares that this node holds.";
        LIMIT_SHARES_GRANTED_TOTAL: "quorate_limit_shares_granted_total", [],
            "Standing shares that this node was granted.";
        LIMIT_SHARES_RECALLED_TOTAL: "quorate_limit_shares_recalled_total", [],
            "Requests from the leader to this node to return a standing share, including repeats.";
        LIMIT_DIVIDED: "quorate_limit_divided", ["limit"],
            "1 while the rate is divided for a [crowd](rules/limits.md#crowds), and 0 afterwards.";
        LIMIT_PLACES_HELD: "quorate_limit_places_held", [],
            "Places of cluster-wide [limits on requests in flight](in-flight.md) that this node holds, in use or idle.";
        LIMIT_PLACES_IN_USE: "quorate_limit_places_in_use", ["limit", "scope"],
            "Requests on this node that hold a place of the limit, over all subjects. `scope` is `node` for those that the node counts by itself, otherwise `cluster`.";
        LIMIT_GRANTS_TOTAL: "quorate_limit_grants_total", [],
            "Allowances that this node was granted.";
        LIMIT_GRANTED_TOKENS_TOTAL: "quorate_limit_granted_tokens_total", [],
            "Tokens in the allowances that this node was granted.";
        LIMIT_ACQUIRE_SECONDS: "quorate_limit_acquire_seconds", [],
            "Time from asking the leader for allowances to its response.";
        LIMIT_CAPACITY_USED_RATIO: "quorate_limit_capacity_used_ratio", ["part"],
            "How much of [the capacity for limits](capacity.md#the-ceiling) is in use, from 0 to 1. `part` is `leader`, which is 0 on other nodes, `node` for this node's requests to the leader, or `buckets` for its room for buckets.";
        LIMIT_NEAR_CAPACITY: "quorate_limit_near_capacity", ["limit", "part"],
            "1 while this node reports the health problem `limits_near_capacity`, for the limit that causes most of the load.";
    }
    "Suspensions" {
        SUSPENDED_CALLERS: "quorate_suspended_callers", [],
            "Callers that are [suspended](suspensions.md) now, according to the state that this node enforces.";
        SUSPENSIONS_TOTAL: "quorate_suspensions_total", ["suspension"],
            "Suspensions triggered by a rejection on this node, by rule name.";
        SUSPENSION_UNCOUNTED_TOTAL: "quorate_suspension_uncounted_total", [],
            "Rejections that no rule could count: the cluster did not respond in time, or too many callers were rejected at once.";
        UNUSUAL_CALLERS_TOTAL: "quorate_unusual_callers_total", ["kind"],
            "Times that a caller [behaved unusually](suspensions.md#unusual-callers): it called from a new `network`, or sent ten times the `traffic`.";
        UNWATCHED_REQUESTS_TOTAL: "quorate_unwatched_requests_total", [],
            "Requests of callers that `unusual_callers` ignored, because the node already watched 10,000 others.";
    }
    "Consensus" {
        RAFT_ROLE: "quorate_raft_role", ["role"],
            "1 for the node's current role (`leader`, `follower`, `candidate` or `learner`), 0 for the others.";
        RAFT_VOTERS: "quorate_raft_voters", [],
            "Voting members, as far as the node knows. More than half of them must be up.";
        RAFT_TERM: "quorate_raft_term", [],
            "The Raft term. If it grows although no node was restarted, the cluster keeps losing its leader.";
        RAFT_LAST_INDEX: "quorate_raft_last_index", [],
            "The last entry in the node's log.";
        RAFT_COMMIT_INDEX: "quorate_raft_commit_index", [],
            "The last entry that the node knows to be committed.";
        RAFT_APPLIED_INDEX: "quorate_raft_applied_index", [],
            "The last entry that the node has applied.";
        RAFT_ENFORCED_INDEX: "quorate_raft_enforced_index", [],
            "The last entry that every worker of the node enforces.";
        RAFT_LAG: "quorate_raft_lag", [],
            "Entries in the log that are not enforced yet.";
        RAFT_ROUND_TRIP_SECONDS: "quorate_raft_round_trip_seconds", [],
            "The median of this node's last five round trips to the leader; 0 on the leader, and while it is unknown. See [Timing](operate.md#timing).";
        RAFT_SYNC_SECONDS: "quorate_raft_sync_seconds", [],
            "The median of the last five syncs of this node's log, or the age of a sync that has outlasted a lease; 0 while it is unknown.";
        RAFT_PROPOSALS_TOTAL: "quorate_raft_proposals_total", ["action", "result"],
            "Admin commands that this node decided as leader.";
        RAFT_ENTRY_PROPOSALS: "quorate_raft_entry_proposals", [],
            "Commands in one log entry.";
        RAFT_ENTRY_ACQUIRES: "quorate_raft_entry_acquires", [],
            "Allowance requests from nodes in one log entry.";
        RAFT_COMMIT_SECONDS: "quorate_raft_commit_seconds", [],
            "Time from proposing an entry to its outcome, on the leader.";
        RAFT_FENCE_SECONDS: "quorate_raft_fence_seconds", [],
            "Time from the outcome of an admin command until every reachable node enforced it.";
        RAFT_CHECKPOINT_SECONDS: "quorate_raft_checkpoint_seconds", [],
            "Time taken to write a checkpoint.";
        RAFT_SNAPSHOT_SECONDS: "quorate_raft_snapshot_seconds", [],
            "Time taken to write a snapshot.";
        RAFT_FAILED: "quorate_raft_failed", [],
            "1 if consensus has stopped permanently on this node. The node logs the reason and exits.";
        CLOCK_OFFSET_SECONDS: "quorate_clock_offset_seconds", [],
            "How far this node's UTC clock is ahead of the cluster's. A node that differs from most voters by more than a second does not lead while another one can.";
        LEASE_REMAINING_SECONDS: "quorate_lease_remaining_seconds", [],
            "How long this node may still admit requests without hearing from the leader; 0 on an isolated node.";
    }
    "The node" {
        BUILD_INFO: "quorate_build_info", ["version", "commit"],
            "Always 1. The labels identify the [build](building.md#versions). `commit` is empty in an unoptimised one.";
        HEALTH_PROBLEMS: "quorate_health_problems", ["code", "severity"],
            "The [problems](health.md#problems) that `quoratectl cluster health` lists, updated every 10 s. 0 on a follower that has a lease: take the maximum over all nodes.";
        ROUTE_LOST_REVISION: "quorate_route_lost_revision", [],
            "The newest revision that [took a route away](health.md#lost-routes) from current traffic, or 0. Take the maximum over all nodes.";
        LEADER_JOB_FAILURES_TOTAL: "quorate_leader_job_failures_total", ["job_name"],
            "Leader jobs that ended unexpectedly and were restarted: `adjustment_expiry`, `backup`, `canary`, `certificates`, `issuer_keys`, `key_notices`, `split_rollback` or `usage_notices`. Any increase is a bug: see the log.";
        CANARY_SECONDS: "quorate_canary_seconds", [],
            "How long the last revocation of the cluster's [canary key](health.md#quoratecanarylate) took on the slowest node. 0 on all nodes but the leader.";
        CANARY_LAST_SUCCESS_TIMESTAMP_SECONDS: "quorate_canary_last_success_timestamp_seconds", [],
            "When this node last revoked the canary key on all nodes. The leader does so once a minute: take the maximum over all nodes.";
        STATES_DIFFERING: "quorate_states_differing", [],
            "Nodes whose state differs from the others' at the same log entry, or that wrongly accept or reject the canary key. 0 on all nodes but the leader.";
        FEATURE_LEVEL: "quorate_feature_level", [],
            "The cluster's feature level, which determines the features in use. `quoratectl cluster finalize-upgrade` raises it.";
        READY: "quorate_ready", [],
            "Whether the node is ready: 1 if `/readyz` returns 200, 0 if it returns 503.";
        NODES_WANTED: "quorate_nodes_wanted", [],
            "How many nodes like this one would handle its current load at 60 % CPU, based on the last 30 s. The sum over all nodes is [the number of nodes that the load needs](scale.md#autoscaling).";
        DISK_FREE_BYTES: "quorate_disk_free_bytes", [],
            "Free space on the disk of the data directory.";
        DISK_LOW: "quorate_disk_low", [],
            "1 if free space is below `disk_free_min`, or the log is using its reserved space. A leader then hands over to a voter that has space. If there is none, or half of the voters are affected, only small writes are accepted.";
        BACKUP_LAST_SUCCESS_TIMESTAMP_SECONDS: "quorate_backup_last_success_timestamp_seconds", [],
            "Time of the newest [backup](backup.md) that this node knows of; 0 if it knows of none. Absent on nodes without `[backup]` settings. Only the leader takes backups: use the maximum over all nodes.";
        BACKUP_LAST_SUCCESS_BYTES: "quorate_backup_last_success_bytes", [],
            "Size of the newest backup that this node knows of.";
        BACKUP_FAILURES_TOTAL: "quorate_backup_failures_total", [],
            "Failed backups on this node. Its log says why.";
        ADMIN_ACCESS_EXPIRY_TIMESTAMP_SECONDS: "quorate_admin_access_expiry_timestamp_seconds", [],
            "When the last admin certificate expires. After that, no admin can connect. Alert weeks ahead: see [operate.md](operate.md#certificates).";
        GATEWAY_CERTIFICATE_EXPIRY_TIMESTAMP_SECONDS: "quorate_gateway_certificate_expiry_timestamp_seconds", ["certificate"],
            "When a certificate of the HTTPS listener expires, labelled with its first name; `+Inf` if it is no longer served. Alert weeks ahead.";
        GATEWAY_CERTIFICATE_LIFETIME_SECONDS: "quorate_gateway_certificate_lifetime_seconds", ["certificate"],
            "The length of the validity period of a certificate of the HTTPS listener. Use it to alert on the share that is left.";
        GATEWAY_CERTIFICATES_UNUSABLE: "quorate_gateway_certificates_unusable", [],
            "Files of the HTTPS listener that were unusable when last read. The log names them. Their last working versions stay in use.";
        CLUSTER_CERTIFICATES_UNUSABLE: "quorate_cluster_certificates_unusable", [],
            "[Certificates stored in the cluster](certificates.md) that this node cannot serve. Its log names them. Their last working versions stay in use.";
        CERTIFICATE_ORDER_FAILURES: "quorate_certificate_order_failures", ["certificate"],
            "Failed orders for a certificate since the last successful one. Every node reports the same value.";
        CERTIFICATE_ORDERS_TOTAL: "quorate_certificate_orders_total", ["result"],
            "Certificate orders that this node placed as leader: `issued` or `failed`.";
        CERTIFICATE_EXPIRY_TIMESTAMP_SECONDS: "quorate_certificate_expiry_timestamp_seconds", [],
            "When the node's certificate for the cluster port expires. It is renewed automatically well before that. If certificates are signed outside the cluster, alert on it.";
    }
    "The process" {
        PROCESS_CPU_SECONDS_TOTAL: "process_cpu_seconds_total", [],
            "CPU time that the process has used, in user and system mode.";
        PROCESS_RESIDENT_MEMORY_BYTES: "process_resident_memory_bytes", [],
            "Resident memory, including mapped files.";
        PROCESS_VIRTUAL_MEMORY_BYTES: "process_virtual_memory_bytes", [],
            "Virtual memory.";
        PROCESS_OPEN_FDS: "process_open_fds", [],
            "Open file descriptors.";
        PROCESS_MAX_FDS: "process_max_fds", [],
            "Maximum number of open file descriptors.";
        PROCESS_START_TIME_SECONDS: "process_start_time_seconds", [],
            "When the process started, in seconds since 1970.";
        PROCESS_THREADS: "process_threads", [],
            "Threads of the process.";
    }
}

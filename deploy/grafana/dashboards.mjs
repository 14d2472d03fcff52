// What the dashboards show, from what is looked at first to what explains it. generate.mjs makes the JSON files of it.
//
// A panel says what it means and what to do; it asks for one cluster (`$cluster`) and, where nodes can be told apart, for those that
// were chosen (`$instance`). A test runs every query against a live cluster.

const at = `cluster="$cluster",instance=~"$instance"`
const one = (metric, labels = '') => `${metric}{${at}${labels && `,${labels}`}}`
const rate = (metric, labels) => `rate(${one(metric, labels)}[$__rate_interval])`
const sum = (by, value) => `sum by (${by}) (${value})`
const quantile = (share, metric, { by = '', labels = '' } = {}) =>
  `histogram_quantile(${share}, sum by (${by && `${by}, `}le) (${rate(`${metric}_bucket`, labels)}))`
const quantiles = (metric, labels) => ({
  p50: quantile(0.5, metric, { labels }),
  p95: quantile(0.95, metric, { labels }),
  p99: quantile(0.99, metric, { labels }),
})
const orNone = (value) => `(${value} or vector(0))`

const stat = (title, unit, about, expr, more = {}) => ({ type: 'stat', width: 4, height: 4, title, unit, about, queries: { [more.legend ?? title]: expr }, ...more })
const graph = (title, unit, about, queries, more = {}) => ({ type: 'timeseries', width: 12, height: 8, title, unit, about, queries, min: 0, ...more })
const states = (title, about, queries, of) => ({ type: 'state-timeline', width: 12, height: 6, title, about, queries, states: of })

const noneIsGood = ['green', [1, 'red']]
const alerts = stat('Alerts', 'short',
  'Alerts that fire now, if Prometheus has the rules of deploy/prometheus. docs/health.md says for each what to do.',
  `count(ALERTS{cluster="$cluster",alertname=~"Quorate.*",alertstate="firing"}) or vector(0)`, { steps: noneIsGood })
const notReady = stat('Nodes not ready', 'short',
  'Nodes that do not respond, or whose /readyz returns 503. Load balancers send them nothing. The dashboard Cluster shows which.',
  `count(up{cluster="$cluster",job="quorate"}) - ${orNone(`sum(quorate_ready{cluster="$cluster"})`)}`, { steps: noneIsGood })

const requests = (labels) => rate('quorate_requests_total', `route=~"$route"${labels ? `,${labels}` : ''}`)
const permitted = `decision="allowed"`
const failed = `decision="allowed",status=~"5.."`
const failing = (by) => `${sum(by, requests(failed))} / ${sum(by, requests(permitted))}`
const duration = { labels: `route=~"$route"` }

const traffic = {
  name: 'traffic', title: 'Traffic', about: 'Responses, rejections, and the spare capacity of the nodes.',
  choice: { name: 'route', label: 'Route', metric: 'quorate_requests_total' },
  panels: [
    alerts,
    notReady,
    stat('Requests', 'reqps', 'Completed requests, including rejections.', `sum(${requests()})`),
    stat('Error rate', 'percentunit',
      'Permitted requests that got a 5xx response, from the upstream or because none responded. Look at Error rate by route.',
      `${orNone(`sum(${requests(failed)})`)} / sum(${requests(permitted)})`, { steps: ['green', [0.01, 'orange'], [0.05, 'red']], decimals: 2 }),
    stat('Rejected', 'percentunit',
      'Requests that the gateway did not permit: no good credential, no policy that permits them, a limit, or the node was overloaded or isolated.',
      `${orNone(`sum(${requests(`decision="refused"`)})`)} / sum(${requests()})`, { decimals: 2 }),
    stat('Latency p99', 's',
      "Time from the first byte of a request to the end of the response's head, upstream included.",
      quantile(0.99, 'quorate_request_duration_seconds', duration)),

    'What clients get',
    graph('Responses by status', 'reqps',
      'All responses. 401, 403 and 429 are mostly rejections by the gateway, 502 to 504 are upstreams that do not respond.',
      { '{{status}}': sum('status', requests()) }, { stack: true }),
    graph('Latency', 's',
      "Upstream included. Latency by stage, below, tells the gateway's part from the upstream's.",
      quantiles('quorate_request_duration_seconds', duration.labels)),
    graph('Error rate by route', 'percentunit',
      'Permitted requests that got a 5xx response. One route: look at its upstream. All routes: look at the nodes and the network.',
      { '{{route}}': failing('route') }),
    graph('Latency p99 by route', 's',
      'Which route has become slow.',
      { '{{route}}': quantile(0.99, 'quorate_request_duration_seconds', { by: 'route', ...duration }) }),
    graph('Routes slower than usual', 'short',
      'Nodes that find a route much slower than usual, by where the time goes: upstream, limit or gateway. quoratectl top names the slow targets.',
      { '{{route}}: {{cause}}': sum('route, cause', one('quorate_route_slow', `route=~"$route"`)) }, { width: 24 }),

    'Rejected requests',
    graph('Rejections by reason', 'reqps',
      'Rejections by the problem sent to the client and its reason. The access log has the same words, with consumer and key; quoratectl explain says why a given request is rejected.',
      { '{{problem}}: {{reason}}': sum('problem, reason', rate('quorate_refusals_total')) }, { stack: true }),
    graph('Credentials rejected', 'reqps',
      'Requests without a valid credential, and requests that no policy permits. A sudden rise is a key that has expired, a change of policies, or an attack.',
      { '{{problem}}': sum('problem', rate('quorate_refusals_total', `problem=~"unauthenticated|forbidden"`)) }),

    graph('Unusual callers', 'short',
      'Callers that called from a new network, or sent ten times their previous peak of requests, in the last hour. The log of the node names them.',
      { '{{kind}}': sum('kind', `increase(${one('quorate_unusual_callers_total')}[1h])`) }),
    graph('Suspended callers', 'short',
      'Callers suspended after too many rejections. quoratectl suspensions list says who, and why.',
      { callers: `max(${one('quorate_suspended_callers')})` }),

    'Load',
    graph('Requests by route', 'reqps',
      'The ten busiest routes. The one without a name is for requests that no route took.',
      { '{{route}}': `topk(10, ${sum('route', requests())})` }, { stack: true }),
    graph('Requests now and a week ago', 'reqps',
      'Far below: clients do not reach the gateway. Far above: a client that repeats, or an attack.',
      {
        now: `sum(${requests()})`,
        'a week ago': `sum(${requests().replace(']', '] offset 1w')})`,
      }),
    graph('Latency p99 by stage', 's',
      "decide: the gateway's own work. limit: waiting for tokens, for the few requests that do. upstream: until the upstream's response began.",
      { '{{stage}}': quantile(0.99, 'quorate_stage_duration_seconds', { by: 'stage' }) }),
    graph('Requests in flight', 'short',
      'Requests in flight, including those waiting for an upstream. requests_max bounds them. If they grow while Responses by status does not, upstreams have become slow.',
      { '{{instance}}': one('quorate_requests_in_flight') }),
    graph('Worker lag', 's',
      'How late a worker runs tasks that are due. Above lag_max (docs/settings.md) it rejects requests: the node needs more CPU, or less traffic.',
      { '{{instance}}': quantile(0.99, 'quorate_worker_lag_seconds', { by: 'instance' }) }),
    graph('Open connections', 'short',
      'Client connections, by listener. connections_max bounds them.',
      { '{{instance}} {{listener}}': sum('instance, listener', one('quorate_connections')) }),
    graph('Connections evicted and rejected', 'cps',
      'Idle connections closed to free capacity, and new connections rejected, by reason. docs/connections.md#connections has the bounds.',
      {
        'evicted: {{listener}}, {{reason}}': sum('listener, reason', rate('quorate_connections_evicted_total')),
        'rejected: {{listener}}, {{reason}}': sum('listener, reason', rate('quorate_connections_refused_total')),
      }),
    graph('Memory', 'percentunit',
      'Part of memory_max. At 100 % requests are rejected.',
      { '{{instance}}': `${one('quorate_memory_bytes')} / ${one('quorate_memory_max_bytes')}` }, { max: 1 }),
    graph('Bodies', 'Bps',
      'Bytes of requests (in) and responses (out).',
      { '{{direction}}': sum('direction', rate('quorate_body_bytes_total')) }),
    graph('Requests cut, slow clients, dropped log lines', 'cps',
      'Cut: the credential was revoked meanwhile. Slow: the client kept the node waiting. Dropped: the disk or pipe behind the access log is too slow.',
      {
        cut: `sum(${rate('quorate_requests_cut_total')})`,
        'slow: {{waiting_for}}': sum('waiting_for', rate('quorate_clients_stalled_total')),
        'dropped log lines': `sum(${rate('quorate_access_log_dropped_total')})`,
        'dropped for the collector: {{signal}}': sum('signal', rate('quorate_telemetry_dropped_total')),
      }),
  ],
}

const ofLimit = (metric, mode) => ({ '{{limit}}': sum('limit', rate(metric, `limit=~"$limit"${mode ? `,mode="${mode}"` : ''}`)) })

const limits = {
  name: 'limits', title: 'Limits', about: 'Who is throttled by rate limits and quotas, and whether the nodes get their allowances in time.',
  choice: { name: 'limit', label: 'Limit', metric: 'quorate_limit_refusals_total' },
  panels: [
    alerts,
    stat('Rejected by limits', 'reqps',
      '429: the caller has exhausted its limit. This is normal operation.',
      `sum(${rate('quorate_limit_refusals_total', `limit=~"$limit",mode="enforce"`)})`),
    stat('Limit unavailable', 'reqps',
      '503 limit-unavailable: no node could say in time whether the limit is used up. Look at the leader: the dashboard Cluster.',
      `sum(${rate('quorate_limit_unavailable_total', `limit=~"$limit",mode="enforce"`)})`, { steps: ['green', [0.1, 'red']] }),
    stat('Waiting now', 'short',
      'Requests that wait for tokens, because their node held none. Each waits for allowance_wait (3.5 s on lan) at most.',
      `sum(${one('quorate_limit_waiting')})`, { steps: ['green', [100, 'orange']] }),
    stat('Buckets in use', 'short',
      'Callers that the nodes currently track for cluster-wide limits.',
      `sum(${one('quorate_limit_slots')})`),
    stat('Tokens held', 'short',
      'Granted to nodes in allowances and shares, and not spent yet. If a node dies, what it held is missing for about two seconds; of a quota, until its window ends.',
      `sum(${one('quorate_limit_stranded_tokens')})`),

    'What callers notice',
    graph('Rejected, by limit', 'reqps',
      '429. quoratectl limits usage LIMIT --subject CALLER says what is left for one of them.',
      ofLimit('quorate_limit_refusals_total', 'enforce')),
    graph('Limit unavailable, by limit', 'reqps',
      '503 limit-unavailable. Short peaks belong to a change of leader. If it lasts, the leader or its disk is too slow.',
      ofLimit('quorate_limit_unavailable_total', 'enforce')),
    graph('Would be rejected, by limit', 'reqps',
      'Limits with mode: shadow reject nothing. Enforce one when this line shows what you want to reject.',
      ofLimit('quorate_limit_refusals_total', 'shadow')),
    graph('Counted in a shared bucket, by limit', 'reqps',
      'More callers than max_subjects: the excess callers share one bucket and can exhaust it for each other. Raise max_subjects, or find the source of the fake callers.',
      ofLimit('quorate_limit_overflows_total')),
    graph('Quota tokens held, by limit', 'short',
      'Granted to nodes and not reported as spent, shares included. They still belong to the callers.',
      { '{{limit}}': `max by (limit) (${one('quorate_quota_held_tokens', 'limit=~"$limit"')})` }),
    graph('Quota tokens unconfirmed, by limit', 'short',
      'Held by a node when it lost its lease. They return with the node, unless it crashed: quoratectl limits reset LIMIT --subject CALLER --unconfirmed gives them back.',
      { '{{limit}}': `max by (limit) (${one('quorate_quota_unconfirmed_tokens', 'limit=~"$limit"')})` }),

    'How nodes get their allowances',
    graph('Requests that had to wait', 'reqps',
      'Requests that waited because their node held no tokens. dry is 503 limit-unavailable. Most requests never wait, and are not counted here.',
      { '{{result}}': sum('result', rate('quorate_limit_waits_total')) }, { stack: true }),
    graph('Wait for allowances', 's',
      'About a round trip to the leader and a synced write on a majority of disks.',
      quantiles('quorate_limit_wait_seconds')),
    graph('Latency of the leader', 's',
      'Time from an allowance request to its response. If it grows, look at Commit latency on the dashboard Cluster.',
      quantiles('quorate_limit_acquire_seconds')),
    graph('Granted to nodes', 'short',
      'Tokens a second, by node: where the traffic is.',
      { '{{instance}}': sum('instance', rate('quorate_limit_granted_tokens_total')) }),
    graph('Allowances and shares granted', 'ops',
      'Busy callers are served from allowances, light ones from standing shares, which cost no log entry while they last.',
      {
        allowances: `sum(${rate('quorate_limit_grants_total')})`,
        shares: `sum(${rate('quorate_limit_shares_granted_total')})`,
        'shares recalled': `sum(${rate('quorate_limit_shares_recalled_total')})`,
      }),
    graph('Standing shares held', 'short', 'By node.', { '{{instance}}': sum('instance', one('quorate_limit_shares')) }),
    graph('Buckets in use, by node', 'short',
      'Each node holds a bounded number. Requests beyond that capacity get 503 limit-unavailable.',
      {
        '{{instance}}': sum('instance', one('quorate_limit_slots')),
        'rejected per second: {{instance}}': sum('instance', rate('quorate_limit_slots_refused_total')),
      }),
    graph('Capacity for limits in use', 'percentunit',
      'Many different callers use up the time of the leader or of a node, or its room for buckets. Then requests get 503. quoratectl cluster health names the limit.',
      { '{{part}}': `max by (part) (${one('quorate_limit_capacity_used_ratio')})` }),
    graph('Requests for allowances in a log entry', 'short',
      'Concurrent allowance requests share a log entry. Higher values mean a busier leader.',
      {
        average: `sum(${rate('quorate_raft_entry_acquires_sum')}) / sum(${rate('quorate_raft_entry_acquires_count')})`,
      }),
  ],
}

const untilEnd = (metric) => `${one(metric)} - time()`
const day = 86400

const cluster = {
  name: 'cluster', title: 'Cluster', about: 'Consensus, replication progress of each node, and upcoming expiries.',
  panels: [
    alerts,
    notReady,
    stat('Failure tolerance', 'short',
      'How many voters may fail before there is no majority, and with it neither admin writes nor, after two seconds, requests. 0: bring back or replace a voter now.',
      `sum(quorate_raft_role{cluster="$cluster",role=~"leader|follower"}) - floor(max(quorate_raft_voters{cluster="$cluster"}) / 2) - 1`,
      { steps: ['red', [0, 'orange'], [1, 'green']] }),
    stat('Leader', 'short',
      'The node that orders all writes. None: the cluster has no majority, or Prometheus does not reach the leader.',
      `quorate_raft_role{cluster="$cluster",role="leader"} == 1`, { legend: '{{instance}}', text: 'name', spark: false }),
    stat('Newest backup', 's',
      'Age of the latest backup. Empty if no node has backups configured.',
      `time() - max(quorate_backup_last_success_timestamp_seconds{cluster="$cluster"})`, { steps: ['green', [day / 2, 'orange'], [day, 'red']], spark: false }),
    stat('Lag', 'short',
      'Log entries that the slowest node has not enforced yet. There are some while writes go on; it returns to 0.',
      `max(${one('quorate_raft_lag')})`, { steps: ['green', [100, 'orange'], [1000, 'red']] }),

    'Nodes',
    states('Nodes', 'Not ready: the node starts, drains, or has lost the cluster; curl its /readyz, which says why.', {
      '{{instance}}': `sum by (instance) (up{${at},job="quorate"}) + ${sum('instance', one('quorate_ready'))} or sum by (instance) (up{${at},job="quorate"})`,
    }, [['down', 'red'], ['not ready', 'orange'], ['ready', 'green']]),
    states('Roles',
      'Many changes: look at the network between the nodes, and at their disks. A learner serves requests and has no vote.',
      {
        '{{instance}}': sum('instance', `${one('quorate_raft_role', `role="leader"`)} * 3 or ${one('quorate_raft_role', `role="candidate"`)} * 2 or ${one('quorate_raft_role', `role="follower"`)}`),
      }, [['learner', 'super-light-blue'], ['follower', 'blue'], ['candidate', 'orange'], ['leader', 'purple']]),
    graph('Lag by node', 'short',
      'A node that stays behind has a slow disk, no CPU, or a bad connection to the leader.',
      { '{{instance}}': one('quorate_raft_lag') }),
    graph('Lease by node', 's',
      'How long the node may still admit requests without contact with the leader. At 0 it responds with 503 isolated.',
      { '{{instance}}': one('quorate_lease_remaining_seconds') }),
    graph('Clock offset by node', 's',
      "How far each clock is ahead of the cluster's. Over a second: mend its synchronisation (chrony, systemd-timesyncd).",
      { '{{instance}}': one('quorate_clock_offset_seconds') }, { min: undefined }),
    graph('Releases', 'short',
      'Nodes by release. Two for longer than an upgrade takes: finish it, then quoratectl cluster finalize-upgrade.',
      { '{{version}}': sum('version', one('quorate_build_info')) }, { stack: true }),

    graph('Feature level', 'short',
      'The feature level that the cluster uses. It rises with quoratectl cluster finalize-upgrade, on all nodes together.',
      { '{{instance}}': one('quorate_feature_level') }),

    'Writes',
    graph('Admin writes', 'ops',
      'Commands by type. refused: the cluster rejected the command and told the operator why. failed and unknown: no leader, or no majority in time.',
      { '{{action}} {{result}}': sum('action, result', rate('quorate_raft_proposals_total')) }, { stack: true }),
    graph('Commit latency', 's',
      'Time until a majority has an entry on disk. Over 100 ms the disks of the voters are too slow, or the network between them.',
      quantiles('quorate_raft_commit_seconds')),
    graph('Fence latency', 's',
      'From the commit of an admin write until every reachable node enforces it. About two seconds: a node is not reachable, and the write waits for its lease to end.',
      quantiles('quorate_raft_fence_seconds')),
    graph('Log entries', 'ops',
      'Committed entries a second. Limits write most of them.',
      { entries: `max(${rate('quorate_raft_commit_index')})` }),
    graph('Commands in a log entry', 'short',
      'Writes that arrive together share an entry.',
      { average: `sum(${rate('quorate_raft_entry_proposals_sum')}) / sum(${rate('quorate_raft_entry_proposals_count')})` }),
    graph('Term', 'short',
      'Each election adds at least one. It grows when the leader restarts, and should not otherwise.',
      { term: `max(${one('quorate_raft_term')})` }, { min: undefined }),

    'Machines',
    graph('Free disk', 'bytes',
      'Free space in the data directory. Below disk_free_min (256 MiB) large admin writes are rejected.',
      { '{{instance}}': one('quorate_disk_free_bytes') }),
    graph('CPU', 'short', 'Cores in use, by node.', { '{{instance}}': rate('process_cpu_seconds_total') }),
    graph('Resident memory', 'bytes',
      'By node, mapped files included.',
      { '{{instance}}': one('process_resident_memory_bytes') }),
    graph('Open files', 'percentunit',
      'Share of the open file limit in use. Raise LimitNOFILE before it reaches 100 %.',
      { '{{instance}}': `${one('process_open_fds')} / ${one('process_max_fds')}` }, { max: 1 }),
    graph('Time for checkpoints and snapshots', 's', 'Average durations of this background work. A sudden rise means a slow disk.', {
      'checkpoint {{instance}}': `${rate('quorate_raft_checkpoint_seconds_sum')} / ${rate('quorate_raft_checkpoint_seconds_count')}`,
      'snapshot {{instance}}': `${rate('quorate_raft_snapshot_seconds_sum')} / ${rate('quorate_raft_snapshot_seconds_count')}`,
    }),
    graph('Backups', 'bytes',
      'The size of the newest backup. A sudden drop: something was deleted; quoratectl audit says what.',
      { size: `max(${one('quorate_backup_last_success_bytes')})` }),

    'Expiry and faults',
    {
      type: 'bargauge', width: 12, height: 8, title: 'Certificates expire in', unit: 's', min: 0, max: 90 * day, steps: ['red', [5 * day, 'orange'], [14 * day, 'green']],
      about: "Node certificates are renewed automatically with a third of their lifetime left. You replace those of the HTTPS listener. When the last admin's certificate expires, no one can administer the cluster: quoratectl operators create makes another admin in time.",
      queries: {
        'node {{instance}}': untilEnd('quorate_certificate_expiry_timestamp_seconds'),
        'last admin': `max(quorate_admin_access_expiry_timestamp_seconds{cluster="$cluster"}) - time()`,
        'https {{certificate}} {{instance}}': untilEnd('quorate_gateway_certificate_expiry_timestamp_seconds'),
      },
    },
    graph('Faulty resources, certificates and backups', 'short',
      "Resources that a node's release cannot read, certificate files of the HTTPS listener that are faulty, and backups that failed in the last hour. The log of the node names them.",
      {
        'resources {{instance}}': one('quorate_resources_unreadable'),
        'certificates {{instance}}': one('quorate_gateway_certificates_unusable'),
        'backups {{instance}}': `increase(${one('quorate_backup_failures_total')}[1h])`,
      }),
  ],
}

const ofUpstream = `upstream=~"$upstream"`
const targets = (by, state) => `max by (${by}) (${one('quorate_upstream_targets', `${ofUpstream},state="${state}"`)})`
const everyRoute = (labels) => rate('quorate_requests_total', labels)

const upstreams = {
  name: 'upstreams', title: 'Upstreams', about: 'Upstream health and its effect on clients.',
  choice: { name: 'upstream', label: 'Upstream', metric: 'quorate_upstream_targets' },
  panels: [
    alerts,
    stat('Upstreams without a target', 'short',
      'No node sees a healthy target. Requests are still sent, and mostly fail.',
      `count(${targets('upstream', 'passed_over')} > 0 and ${targets('upstream', 'well')} == 0) or vector(0)`, { steps: noneIsGood }),
    stat('Ejected targets', 'short',
      'Targets that get no requests. quoratectl upstreams health names them, and says why and since when.',
      `sum(${targets('upstream', 'passed_over')})`, { steps: ['green', [1, 'orange']] }),
    stat('Error rate', 'percentunit',
      'Permitted requests that got a 5xx response, on all routes.',
      `${orNone(`sum(${everyRoute(failed)})`)} / sum(${everyRoute(permitted)})`, { steps: ['green', [0.01, 'orange'], [0.05, 'red']], decimals: 2 }),
    stat('Connections failed', 'cps',
      'Connections to upstreams that could not be made.',
      `sum(${rate('quorate_upstream_connects_total', `${ofUpstream},outcome="failed"`)})`, { steps: ['green', [1, 'orange']] }),
    stat('Latency p99', 's',
      'Time until an upstream began to respond.',
      quantile(0.99, 'quorate_upstream_duration_seconds', { labels: ofUpstream })),

    'Targets',
    graph('Ejected targets, by upstream', 'short',
      'The highest number of targets that any node skips.',
      { '{{upstream}}': targets('upstream', 'passed_over') }),
    graph('Ejected targets, by node', 'short',
      'If one node is affected, check its network path to the target. If all are, check the target.',
      { '{{instance}} {{upstream}}': targets('instance, upstream', 'passed_over') }),
    graph('Healthy targets, by upstream', 'short',
      'The lowest number of healthy targets that any node sees.',
      { '{{upstream}}': `min by (upstream) (${one('quorate_upstream_targets', `${ofUpstream},state="well"`)})` }),
    graph('Retries by upstream', 'reqps',
      'An idle connection was closed, or a target did not respond. At most every fifth request is sent again.',
      { '{{upstream}}': sum('upstream', rate('quorate_upstream_repeats_total', ofUpstream)) }),

    'Requests',
    graph('Error rate by route', 'percentunit',
      'Permitted requests that got a 5xx response, from the upstream itself or because it did not respond.',
      { '{{route}}': `${sum('route', everyRoute(failed))} / ${sum('route', everyRoute(permitted))}` }),
    graph('No response, by reason', 'reqps',
      'Errors that the gateway returns when an upstream fails: 502 or 503 upstream-unavailable, 504 upstream-timeout.',
      { '{{problem}}: {{reason}}': sum('problem, reason', rate('quorate_refusals_total', `problem=~"upstream-.*"`)) }, { stack: true }),
    graph('Responses by upstream', 'reqps',
      'Responses from the upstreams themselves. none: a target took the request and did not respond.',
      { '{{upstream}} {{status}}': sum('upstream, status', rate('quorate_upstream_requests_total', ofUpstream)) }, { stack: true }),
    graph('Requests in flight, by upstream', 'short',
      'Connections or streams that carry a request. If they grow while the responses do not, the upstream has become slow.',
      { '{{upstream}}': sum('upstream', one('quorate_upstream_requests_in_flight', ofUpstream)) }),
    graph('Latency p99 by upstream', 's',
      'Time until the response began. Shows which upstream has become slow.',
      { '{{upstream}}': quantile(0.99, 'quorate_upstream_duration_seconds', { by: 'upstream', labels: ofUpstream }) }),
    graph('Latency p99 by route', 's',
      'Which upstream has become slow. The access log has the target of each request.',
      { '{{route}}': quantile(0.99, 'quorate_request_duration_seconds', { by: 'route' }) }),

    'Connections',
    graph('New connections, by upstream', 'cps',
      'Many new connections for few requests mean that the upstream closes them early. Set its idle timeout above a minute.',
      { '{{upstream}}': sum('upstream', rate('quorate_upstream_connects_total', `${ofUpstream},outcome="connected"`)) }),
    graph('Failed connections, by upstream', 'cps',
      "Refused, not reachable, or TLS that failed. The node's log says which.",
      { '{{upstream}}': sum('upstream', rate('quorate_upstream_connects_total', `${ofUpstream},outcome="failed"`)) }),
    graph('Keys of identity providers', 'cpm',
      'Fetches a minute, by the leader. failed: known keys stay valid, but new keys are not learned.',
      { '{{issuer}} {{result}}': `60 * ${sum('issuer, result', rate('quorate_issuer_key_fetches_total'))}` }),
    graph("Age of identity providers' keys", 's',
      'Time since the leader last fetched the keys. It returns to 0 every ten minutes; if it grows, tokens that are signed with new keys will be rejected.',
      { '{{issuer}}': `time() - (max by (issuer) (quorate_issuer_keys_fetched_timestamp_seconds{cluster="$cluster"}) > 0)` }),
  ],
}

export const dashboards = [traffic, limits, cluster, upstreams]

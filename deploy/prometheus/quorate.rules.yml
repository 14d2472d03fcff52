# Alerts for clusters of Quorate. docs/health.md has a section for each: what it means and what to do.
#
# - The scrape job must be named `quorate`. If one Prometheus watches several clusters, give the targets of each a label `cluster`.
# - severity `critical`: requests or admin writes fail now, for many. `warning`: look at it today. `info`: worth knowing.
# - Each alert has its case in quorate.test.yml: promtool test rules quorate.test.yml
groups:
  # What the alerts compare with what is usual. To see it, ask Prometheus for these names.
  - name: quorate-recorded
    rules:
      # How many voters may fail before the cluster has no majority.
      - record: cluster:quorate_failure_tolerance:count
        expr: sum by (cluster) (quorate_raft_role{role=~"leader|follower"}) - floor(max by (cluster) (quorate_raft_voters) / 2) - 1
      # Requests without a good credential, and those that no policy permits.
      - record: problem:quorate_refusals:rate5m
        expr: sum by (cluster, problem) (rate(quorate_refusals_total{problem=~"unauthenticated|forbidden"}[5m]))
      - record: problem:quorate_refusals:avg1d
        expr: avg_over_time(problem:quorate_refusals:rate5m[1d])
      - record: route:quorate_requests:rate1h
        expr: sum by (cluster, route) (rate(quorate_requests_total[1h]))
      # 1 is as many as in the same hour a week ago; routes with less than a request a second are left out.
      - record: route:quorate_requests:change1w
        expr: route:quorate_requests:rate1h / (route:quorate_requests:rate1h offset 1w > 1)
      - record: route:quorate_requests:rate5m
        expr: sum by (cluster, route) (rate(quorate_requests_total[5m]))
      # 1 is as many as on average of the last day; routes with less than a request a second are left out.
      - record: route:quorate_requests:spike1d
        expr: route:quorate_requests:rate5m / (avg_over_time(route:quorate_requests:rate5m[1d]) > 1)
      # Callers who did what they usually do not.
      - record: kind:quorate_unusual_callers:increase1h
        expr: sum by (cluster, kind) (increase(quorate_unusual_callers_total[1h]))

  - name: quorate-health
    rules:
      - alert: QuorateHealthFailing
        # A single isolated node reports `no_leader` too. QuorateNoMajority fires only if all do.
        expr: max by (cluster, code) (quorate_health_problems{severity="critical", code!~"no_leader|route_lost"}) > 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "the cluster is failing with {{ $labels.code }}: run quoratectl cluster health"
          runbook: docs/health.md#quoratehealthfailing
      - alert: QuorateHealthDegraded
        expr: max by (cluster, code) (quorate_health_problems{severity="warning", code!~"vote_moved|split_rolled_back"}) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "the cluster is degraded by {{ $labels.code }}: run quoratectl cluster health"
          runbook: docs/health.md#quoratehealthdegraded
      - alert: QuorateRouteLost
        expr: max by (cluster) (quorate_route_lost_revision) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: 'revision {{ $value | printf "%.0f" }} took a route away from requests that keep arriving'
          runbook: docs/health.md#quorateroutelost
      - alert: QuorateVoteMoved
        expr: max by (cluster) (quorate_health_problems{code="vote_moved"}) > 0
        labels: { severity: warning }
        annotations:
          summary: "a spare has taken the vote of a node that was down: repair or remove that node, and add a new spare"
          runbook: docs/health.md#quoratevotemoved

  - name: quorate-cluster
    rules:
      - alert: QuorateNoMajority
        # A node holds a lease only while a leader has a majority. A leader that Prometheus does not reach raises no alarm.
        expr: max by (cluster) (quorate_lease_remaining_seconds) == 0 or max by (cluster) (up{job="quorate"}) == 0
        for: 15s
        labels: { severity: critical }
        annotations:
          summary: "no node holds a lease from a majority: requests and admin writes are refused"
          runbook: docs/health.md#quoratenomajority
      - alert: QuorateNoTargets
        # A deleted pod has no `up` series, not one that is 0. The first part names a cluster that had targets during the last day.
        expr: >-
          (count by (cluster) (up{job="quorate"}) or 0 * count by (cluster) (last_over_time(up{job="quorate"}[1d]))) == 0
          or on () absent(up{job="quorate"})
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "Prometheus has no node to scrape: all nodes are gone, or the job is not named quorate"
          runbook: docs/health.md#quoratenotargets
      - alert: QuorateNodeNotReady
        expr: quorate_ready == 0 or up{job="quorate"} == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is not ready, or does not answer"
          runbook: docs/health.md#quoratenodenotready
      - alert: QuorateNoFailureTolerance
        expr: cluster:quorate_failure_tolerance:count < 1 and max by (cluster) (quorate_raft_voters) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "if one more voter fails, the cluster has no majority"
          runbook: docs/health.md#quoratenofailuretolerance
      - alert: QuorateLeaderChanges
        expr: changes(max by (cluster) (quorate_raft_term)[15m:15s]) > 3
        labels: { severity: warning }
        annotations:
          summary: "the cluster keeps losing its leader"
          runbook: docs/health.md#quorateleaderchanges
      - alert: QuorateLagging
        expr: quorate_raft_lag > 1000
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is {{ $value }} log entries behind"
          runbook: docs/health.md#quoratelagging
      - alert: QuorateSlowCommits
        expr: histogram_quantile(0.99, sum by (cluster, le) (rate(quorate_raft_commit_seconds_bucket[10m]))) > 0.5
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "1 % of the log entries take longer than {{ $value | humanizeDuration }} to commit"
          runbook: docs/health.md#quorateslowcommits
      - alert: QuorateCanaryLate
        # Milliseconds are usual; where a node is down it takes as long as its lease.
        expr: >-
          max by (cluster) (quorate_canary_seconds) > 12
          or time() - max by (cluster) (quorate_canary_last_success_timestamp_seconds) > 600
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "the canary is late: a key revoked now might not be rejected on every node"
          runbook: docs/health.md#quoratecanarylate
      - alert: QuorateStatesDiffer
        expr: max by (cluster) (quorate_states_differing) > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} nodes have a different state than the other nodes"
          runbook: docs/health.md#quoratestatesdiffer
      - alert: QuorateClockOff
        expr: abs(quorate_clock_offset_seconds) > 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "the clock of {{ $labels.instance }} is off by {{ $value | humanizeDuration }}"
          runbook: docs/health.md#quorateclockoff
      - alert: QuorateResourcesUnreadable
        expr: max by (cluster) (quorate_resources_unreadable) > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} stored resources cannot be read by a node's release: requests that need them are refused"
          runbook: docs/health.md#quorateresourcesunreadable

  - name: quorate-disk
    rules:
      - alert: QuorateDiskLow
        expr: quorate_disk_low == 1
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }}: the disk is nearly full"
          runbook: docs/health.md#quoratedisklow
      - alert: QuorateDiskFilling
        expr: predict_linear(quorate_disk_free_bytes[6h], 86400) < 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }}: at this pace the disk is full within a day"
          runbook: docs/health.md#quoratediskfilling
      - alert: QuorateBackupOld
        # Four times the default of backup.interval.
        expr: time() - max by (cluster) (quorate_backup_last_success_timestamp_seconds) > 86400
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "no backup was made for a day"
          runbook: docs/health.md#quoratebackupold
      - alert: QuorateBackupFailing
        expr: increase(quorate_backup_failures_total[1h]) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot make backups"
          runbook: docs/health.md#quoratebackupfailing

  - name: quorate-certificates
    rules:
      - alert: QuorateCertificateEnds
        expr: quorate_certificate_expiry_timestamp_seconds - time() < 5 * 86400
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }}: the node's certificate expires in {{ $value | humanizeDuration }} and was not renewed"
          runbook: docs/health.md#quoratecertificateends
      - alert: QuorateAdminAccessEnds
        expr: max by (cluster) (quorate_admin_access_expiry_timestamp_seconds) - time() < 21 * 86400
        labels: { severity: warning }
        annotations:
          summary: "the last admin's certificate expires in {{ $value | humanizeDuration }}"
          runbook: docs/health.md#quorateadminaccessends
      - alert: QuorateHttpsCertificateEnds
        # The cluster renews at the latest when a sixth of the lifetime is left. Older nodes report no lifetime.
        expr: >-
          quorate_gateway_certificate_expiry_timestamp_seconds - time() < (
            clamp_max(0.16 * quorate_gateway_certificate_lifetime_seconds, 14 * 86400)
            or 0 * quorate_gateway_certificate_expiry_timestamp_seconds + 14 * 86400
          )
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }}: the certificate of {{ $labels.certificate }} expires in {{ $value | humanizeDuration }}"
          runbook: docs/health.md#quoratehttpscertificateends
      - alert: QuorateHttpsCertificateUnusable
        expr: quorate_gateway_certificates_unusable > 0 or quorate_cluster_certificates_unusable > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }}: {{ $value }} certificates or other files of the HTTPS listener cannot be used"
          runbook: docs/health.md#quoratehttpscertificateunusable
      - alert: QuorateCertificateNotRenewed
        expr: max by (cluster, certificate) (quorate_certificate_order_failures) > 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "the certificate {{ $labels.certificate }} cannot be ordered: {{ $value }} attempts have failed"
          runbook: docs/health.md#quoratecertificatenotrenewed

  - name: quorate-upstreams
    rules:
      - alert: QuorateUpstreamDown
        expr: >-
          max by (cluster, upstream) (quorate_upstream_targets{state="passed_over"}) > 0
          and max by (cluster, upstream) (quorate_upstream_targets{state="well"}) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "upstream {{ $labels.upstream }}: no node sees a healthy target"
          runbook: docs/health.md#quorateupstreamdown
      - alert: QuorateTargetPassedOver
        # A target that is ejected for its errors returns briefly every 5 minutes.
        expr: max by (cluster, upstream) (max_over_time(quorate_upstream_targets{state="passed_over"}[3m])) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "upstream {{ $labels.upstream }}: {{ $value }} targets get no requests"
          runbook: docs/health.md#quoratetargetpassedover
      - alert: QuorateUpstreamSaturated
        expr: sum by (cluster, upstream) (rate(quorate_upstream_shed_total[5m])) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "upstream {{ $labels.upstream }}: {{ $value | humanize }} requests a second are shed because it is saturated"
          runbook: docs/health.md#quorateupstreamsaturated
      - alert: QuorateSplitReturned
        expr: max by (cluster) (quorate_split_returns) > 0
        labels: { severity: warning }
        annotations:
          summary: "the splits of {{ $value }} routes were rolled back because their new upstreams fail"
          runbook: docs/health.md#quoratesplitreturned
      - alert: QuorateUpstreamFailing
        expr: >-
          sum by (cluster, route) (rate(quorate_requests_total{decision="allowed",status=~"5.."}[5m]))
          / sum by (cluster, route) (rate(quorate_requests_total{decision="allowed"}[5m])) > 0.05
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "route {{ $labels.route }}: {{ $value | humanizePercentage }} of the permitted requests fail"
          runbook: docs/health.md#quorateupstreamfailing
      - alert: QuorateRouteSlow
        # The nodes compare each route with its own baseline. The last minute bridges a restart.
        expr: max by (cluster, route, cause) (max_over_time(quorate_route_slow[1m])) > 0
        for: 3m
        labels: { severity: warning }
        annotations:
          summary: "route {{ $labels.route }} is much slower than usual, and the time goes to the {{ $labels.cause }}: run quoratectl top"
          runbook: docs/health.md#quoraterouteslow
      - alert: QuorateTargetSlow
        expr: max by (cluster, upstream) (max_over_time(quorate_upstream_slow_targets[1m])) > 0
        for: 3m
        labels: { severity: warning }
        annotations:
          summary: "upstream {{ $labels.upstream }} has a target that is much slower than usual: quoratectl top names it"
          runbook: docs/health.md#quoratetargetslow
      - alert: QuorateIssuerKeysFailing
        # A fetch that fails is repeated every minute at least.
        expr: sum by (cluster, issuer) (increase(quorate_issuer_key_fetches_total{result="failed"}[15m])) > 5
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "the keys of issuer {{ $labels.issuer }} cannot be fetched"
          runbook: docs/health.md#quorateissuerkeysfailing

  - name: quorate-load
    rules:
      - alert: QuorateOverloaded
        expr: sum by (cluster, instance, reason) (rate(quorate_refusals_total{problem="overloaded"}[5m])) > 1
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} refuses {{ $value | humanize }} requests a second: {{ $labels.reason }}"
          runbook: docs/health.md#quorateoverloaded
      - alert: QuorateConnectionsRefused
        expr: sum by (cluster, instance, listener, reason) (rate(quorate_connections_refused_total[5m])) > 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} refuses connections to the listener {{ $labels.listener }}: {{ $labels.reason }}"
          runbook: docs/health.md#quorateconnectionsrefused
      - alert: QuorateMemoryHigh
        expr: quorate_memory_bytes / quorate_memory_max_bytes > 0.9
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of memory_max"
          runbook: docs/health.md#quoratememoryhigh
      - alert: QuorateAccessLogDropped
        expr: rate(quorate_access_log_dropped_total[5m]) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} drops lines of the access log"
          runbook: docs/health.md#quorateaccesslogdropped
      - alert: QuorateTelemetryDropped
        expr: sum by (cluster, instance, signal) (rate(quorate_telemetry_dropped_total[5m])) > 0
        for: 10m
        labels: { severity: info }
        annotations:
          summary: "{{ $labels.instance }}: the OpenTelemetry collector does not accept all {{ $labels.signal }}"
          runbook: docs/health.md#quoratetelemetrydropped

  - name: quorate-limits
    rules:
      - alert: QuorateLimitUnavailable
        expr: sum by (cluster, limit) (rate(quorate_limit_unavailable_total{mode="enforce"}[5m])) > 0.1
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "limit {{ $labels.limit }}: requests are refused because its state is not available in time"
          runbook: docs/health.md#quoratelimitunavailable
      - alert: QuorateLimitNearCapacity
        # No `for`: the nodes ignore short bursts, and a crowd can grow quickly.
        expr: max by (cluster, limit, part) (max_over_time(quorate_limit_near_capacity[5m])) > 0
        labels: { severity: warning }
        annotations:
          summary: "limit {{ $labels.limit }} has so many callers that the capacity ({{ $labels.part }}) is nearly used up: 503 follows"
          runbook: docs/health.md#quoratelimitnearcapacity
      - alert: QuorateLimitOverflows
        expr: sum by (cluster, limit) (rate(quorate_limit_overflows_total[15m])) > 0.1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "limit {{ $labels.limit }}: more callers than max_subjects, the others share one bucket"
          runbook: docs/health.md#quoratelimitoverflows

  - name: quorate-anomalies
    rules:
      - alert: QuorateRefusalsSpike
        expr: problem:quorate_refusals:rate5m > 1 and problem:quorate_refusals:rate5m > 5 * problem:quorate_refusals:avg1d
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value | humanize }} requests a second are refused as {{ $labels.problem }}, more than five times the usual"
          runbook: docs/health.md#quoraterefusalsspike
      - alert: QuorateManySuspended
        expr: max by (cluster) (quorate_suspended_callers) > 10
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} callers are suspended after too many refusals"
          runbook: docs/health.md#quoratemanysuspended
      - alert: QuorateTrafficSpike
        expr: route:quorate_requests:spike1d > 5
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "route {{ $labels.route }} suddenly has {{ $value | humanize }} times the requests of the last day"
          runbook: docs/health.md#quoratetrafficspike
      - alert: QuorateUnusualCallers
        expr: kind:quorate_unusual_callers:increase1h > 0
        labels: { severity: info }
        annotations:
          summary: "{{ $value | humanize }} times in the last hour a caller behaved unusually: {{ $labels.kind }}"
          runbook: docs/health.md#quorateunusualcallers
      - alert: QuorateTrafficChanged
        expr: route:quorate_requests:change1w > 5 or route:quorate_requests:change1w < 0.2
        for: 15m
        labels: { severity: info }
        annotations:
          summary: "route {{ $labels.route }} has {{ $value | humanize }} times the requests of a week ago"
          runbook: docs/health.md#quoratetrafficchanged

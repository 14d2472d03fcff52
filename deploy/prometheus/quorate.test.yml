# A case for each alert of quorate.rules.yml: nothing fires while all is well, and this alert alone once it is not.
#   promtool test rules quorate.test.yml
rule_files: [quorate.rules.yml]
evaluation_interval: 5m
tests:
  - name: QuorateHealthFailing
    interval: 1m
    # One isolated node is not enough.
    input_series:
      - { series: 'up{job="quorate",instance="n1"}', values: '1x40' }
      - { series: 'quorate_health_problems{instance="n2",code="no_leader",severity="critical"}', values: '1x40' }
      - { series: 'quorate_health_problems{instance="n1",code="writes_blocked",severity="critical"}', values: '0x10 1x30' }
    promql_expr_test:
      - { expr: 'group by (alertname, code) (ALERTS{alertstate="firing"})', eval_time: 10m, exp_samples: [] }
      - { expr: 'group by (alertname, code) (ALERTS{alertstate="firing"})', eval_time: 35m, exp_samples: [{ labels: '{alertname="QuorateHealthFailing",code="writes_blocked"}', value: 1 }] }
  - name: QuorateHealthDegraded
    interval: 1m
    # The leader changes meanwhile.
    input_series:
      - { series: 'up{job="quorate",instance="n1"}', values: '1x40' }
      - { series: 'quorate_health_problems{instance="n1",code="settings_differ",severity="warning"}', values: '0x10 1x11 0x18' }
      - { series: 'quorate_health_problems{instance="n2",code="settings_differ",severity="warning"}', values: '0x22 1x18' }
    promql_expr_test:
      - { expr: 'group by (alertname, code) (ALERTS{alertstate="firing"})', eval_time: 25m, exp_samples: [] }
      - { expr: 'group by (alertname, code) (ALERTS{alertstate="firing"})', eval_time: 35m, exp_samples: [{ labels: '{alertname="QuorateHealthDegraded",code="settings_differ"}', value: 1 }] }
  - name: QuorateRouteLost
    interval: 1m
    input_series:
      - { series: 'up{job="quorate",instance="n1"}', values: '1x40' }
      - { series: 'quorate_health_problems{instance="n1",code="route_lost",severity="critical"}', values: '0x10 1x30' }
      - { series: 'quorate_route_lost_revision{instance="n1"}', values: '0x10 1234567x30' }
    promql_expr_test:
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 10m, exp_samples: [] }
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 35m, exp_samples: [{ labels: '{alertname="QuorateRouteLost"}', value: 1 }] }
    alert_rule_test:
      - alertname: QuorateRouteLost
        eval_time: 35m
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations:
              summary: revision 1234567 took a route away from requests that keep arriving
              runbook: docs/health.md#quorateroutelost
  - name: QuorateVoteMoved
    interval: 1m
    input_series:
      - { series: 'up{job="quorate",instance="n1"}', values: '1x40' }
      - { series: 'quorate_health_problems{instance="n1",code="vote_moved",severity="warning"}', values: '0x10 1x30' }
    promql_expr_test:
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 10m, exp_samples: [] }
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 35m, exp_samples: [{ labels: '{alertname="QuorateVoteMoved"}', value: 1 }] }
  - name: QuorateNoMajority
    interval: 1m
    # One node that is cut off is not enough.
    input_series:
      - { series: 'up{job="quorate",instance="n1"}', values: '1x20' }
      - { series: 'quorate_lease_remaining_seconds{instance="n1"}', values: '2x10 0x10' }
      - { series: 'quorate_lease_remaining_seconds{instance="n2"}', values: '0x10 0x20' }
    promql_expr_test:
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 10m, exp_samples: [] }
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 20m, exp_samples: [{ labels: '{alertname="QuorateNoMajority"}', value: 1 }] }
  - name: QuorateNoTargets
    interval: 1m
    # Cluster b loses its pods, and later cluster a.
    input_series:
      - { series: 'up{job="quorate",cluster="a",instance="n1"}', values: '1x30 stale' }
      - { series: 'up{job="quorate",cluster="a",instance="n2"}', values: '1x2 stale' }
      - { series: 'up{job="quorate",cluster="b",instance="n3"}', values: '1x10 stale' }
    promql_expr_test:
      - { expr: 'group by (alertname, cluster) (ALERTS{alertstate="firing"})', eval_time: 10m, exp_samples: [] }
      - { expr: 'group by (alertname, cluster) (ALERTS{alertstate="firing"})', eval_time: 20m, exp_samples: [{ labels: '{alertname="QuorateNoTargets",cluster="b"}', value: 1 }] }
      - { expr: 'group by (alertname, cluster) (ALERTS{alertstate="firing"})', eval_time: 40m, exp_samples: [{ labels: '{alertname="QuorateNoTargets",cluster="a"}', value: 1 }, { labels: '{alertname="QuorateNoTargets",cluster="b"}', value: 1 }] }
  - name: QuorateNoTargets under another job name
    interval: 1m
    input_series:
      - { series: 'up{job="quorate-nodes",instance="n1"}', values: '1x10' }
    promql_expr_test:
      - { expr: 'group by (alertname, cluster) (ALERTS{alertstate="firing"})', eval_time: 0m, exp_samples: [] }
      - { expr: 'group by (alertname, cluster) (ALERTS{alertstate="firing"})', eval_time: 10m, exp_samples: [{ labels: '{alertname="QuorateNoTargets"}', value: 1 }] }
  - name: QuorateNodeNotReady
    interval: 1m
    input_series:
      - { series: 'up{job="quorate",instance="n1"}', values: '1x20' }
      - { series: 'up{job="quorate",instance="n2"}', values: '1x10 0x20' }
    promql_expr_test:
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 10m, exp_samples: [] }
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 20m, exp_samples: [{ labels: '{alertname="QuorateNodeNotReady"}', value: 1 }] }
  - name: QuorateNoFailureTolerance
    interval: 1m
    # The third voter is gone.
    input_series:
      - { series: 'up{job="quorate",instance="n1"}', values: '1x30' }
      - { series: 'quorate_raft_voters{instance="n1"}', values: '3x40' }
      - { series: 'quorate_raft_role{instance="n1",role="leader"}', values: '1x40' }
      - { series: 'quorate_raft_role{instance="n2",role="follower"}', values: '1x40' }
      - { series: 'quorate_raft_role{instance="n3",role="follower"}', values: '1x10 stale' }
    promql_expr_test:
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 10m, exp_samples: [] }
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 30m, exp_samples: [{ labels: '{alertname="QuorateNoFailureTolerance"}', value: 1 }] }
  - name: QuorateLeaderChanges
    interval: 1m
    input_series:
      - { series: 'up{job="quorate",instance="n1"}', values: '1x30' }
      - { series: 'quorate_raft_term{instance="n1"}', values: '7x20 7+1x10' }
    promql_expr_test:
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 20m, exp_samples: [] }
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 30m, exp_samples: [{ labels: '{alertname="QuorateLeaderChanges"}', value: 1 }] }
  - name: QuorateLagging
    interval: 1m
    input_series:
      - { series: 'up{job="quorate",instance="n1"}', values: '1x40' }
      - { series: 'quorate_raft_lag{instance="n1"}', values: '3x10 5000x40' }
    promql_expr_test:
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 10m, exp_samples: [] }
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 40m, exp_samples: [{ labels: '{alertname="QuorateLagging"}', value: 1 }] }
  - name: QuorateSlowCommits
    interval: 1m
    input_series:
      - { series: 'up{job="quorate",instance="n1"}', values: '1x45' }
      - { series: 'quorate_raft_commit_seconds_bucket{instance="n1",le="0.01"}', values: '0+60x15 900x45' }
      - { series: 'quorate_raft_commit_seconds_bucket{instance="n1",le="2.5"}', values: '0+60x15 900+60x45' }
      - { series: 'quorate_raft_commit_seconds_bucket{instance="n1",le="+Inf"}', values: '0+60x15 900+60x45' }
    promql_expr_test:
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 15m, exp_samples: [] }
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 45m, exp_samples: [{ labels: '{alertname="QuorateSlowCommits"}', value: 1 }] }
  - name: QuorateCanaryLate
    interval: 1m
    # The leader makes one a minute, until it does not.
    input_series:
      - { series: 'up{job="quorate",instance="n1"}', values: '1x40' }
      - { series: 'quorate_canary_last_success_timestamp_seconds{instance="n1"}', values: '0+60x10 600x40' }
      - { series: 'quorate_canary_last_success_timestamp_seconds{instance="n2"}', values: '0x50' }
    promql_expr_test:
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 15m, exp_samples: [] }
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 40m, exp_samples: [{ labels: '{alertname="QuorateCanaryLate"}', value: 1 }] }
  - name: QuorateStatesDiffer
    interval: 1m
    input_series:
      - { series: 'up{job="quorate",instance="n1"}', values: '1x40' }
      - { series: 'quorate_states_differing{instance="n1"}', values: '0x10 1x40' }
      - { series: 'quorate_states_differing{instance="n2"}', values: '0x50' }
    promql_expr_test:
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 10m, exp_samples: [] }
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 40m, exp_samples: [{ labels: '{alertname="QuorateStatesDiffer"}', value: 1 }] }
  - name: QuorateClockOff
    interval: 1m
    input_series:
      - { series: 'up{job="quorate",instance="n1"}', values: '1x40' }
      - { series: 'quorate_clock_offset_seconds{instance="n1"}', values: '0.01x10 -3x40' }
    promql_expr_test:
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 10m, exp_samples: [] }
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 40m, exp_samples: [{ labels: '{alertname="QuorateClockOff"}', value: 1 }] }
  - name: QuorateResourcesUnreadable
    interval: 1m
    input_series:
      - { series: 'up{job="quorate",instance="n1"}', values: '1x40' }
      - { series: 'quorate_resources_unreadable{instance="n1"}', values: '0x10 1x40' }
    promql_expr_test:
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 10m, exp_samples: [] }
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 40m, exp_samples: [{ labels: '{alertname="QuorateResourcesUnreadable"}', value: 1 }] }
  - name: QuorateDiskLow
    interval: 1m
    input_series:
      - { series: 'up{job="quorate",instance="n1"}', values: '1x40' }
      - { series: 'quorate_disk_low{instance="n1"}', values: '0x10 1x40' }
    promql_expr_test:
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 10m, exp_samples: [] }
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 40m, exp_samples: [{ labels: '{alertname="QuorateDiskLow"}', value: 1 }] }
  - name: QuorateDiskFilling
    interval: 1m
    # From 50 GB on, 3 GB an hour.
    input_series:
      - { series: 'up{job="quorate",instance="n1"}', values: '1x540' }
      - { series: 'quorate_disk_free_bytes{instance="n1"}', values: '50e9x60 50e9-50e6x480' }
    promql_expr_test:
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 60m, exp_samples: [] }
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 540m, exp_samples: [{ labels: '{alertname="QuorateDiskFilling"}', value: 1 }] }
  - name: QuorateBackupOld
    interval: 1m
    # The newest backup of all nodes counts: made at 1:00, a day old 24 hours later.
    input_series:
      - { series: 'up{job="quorate",instance="n1"}', values: '1x1600' }
      - { series: 'quorate_backup_last_success_timestamp_seconds{instance="n1"}', values: '0x1500' }
      - { series: 'quorate_backup_last_success_timestamp_seconds{instance="n2"}', values: '3600x1600' }
    promql_expr_test:
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 1500m, exp_samples: [] }
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 1600m, exp_samples: [{ labels: '{alertname="QuorateBackupOld"}', value: 1 }] }
  - name: QuorateBackupFailing
    interval: 1m
    input_series:
      - { series: 'up{job="quorate",instance="n1"}', values: '1x40' }
      - { series: 'quorate_backup_failures_total{instance="n1"}', values: '0x10 1x40' }
    promql_expr_test:
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 10m, exp_samples: [] }
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 40m, exp_samples: [{ labels: '{alertname="QuorateBackupFailing"}', value: 1 }] }
  - name: QuorateCertificateEnds
    interval: 1m
    input_series:
      - { series: 'up{job="quorate",instance="n1"}', values: '1x40' }
      - { series: 'quorate_certificate_expiry_timestamp_seconds{instance="n1"}', values: '2592000x10 400000x40' }
    promql_expr_test:
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 10m, exp_samples: [] }
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 40m, exp_samples: [{ labels: '{alertname="QuorateCertificateEnds"}', value: 1 }] }
  - name: QuorateAdminAccessEnds
    interval: 1m
    input_series:
      - { series: 'up{job="quorate",instance="n1"}', values: '1x40' }
      - { series: 'quorate_admin_access_expiry_timestamp_seconds{instance="n1"}', values: '7776000x10 1000000x40' }
    promql_expr_test:
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 10m, exp_samples: [] }
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 40m, exp_samples: [{ labels: '{alertname="QuorateAdminAccessEnds"}', value: 1 }] }
  - name: QuorateHttpsCertificateEnds
    interval: 1m
    input_series:
      - { series: 'up{job="quorate",instance="n1"}', values: '1x40' }
      - { series: 'quorate_gateway_certificate_expiry_timestamp_seconds{instance="n1",certificate="api.example.com"}', values: '2592000x10 1000000x40' }
    promql_expr_test:
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 10m, exp_samples: [] }
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 40m, exp_samples: [{ labels: '{alertname="QuorateHttpsCertificateEnds"}', value: 1 }] }
  - name: QuorateHttpsCertificateEnds, short-lived
    interval: 1m
    # Of 160 hours, 27 are left and then 25.
    input_series:
      - { series: 'up{job="quorate",instance="n1"}', values: '1x40' }
      - { series: 'quorate_gateway_certificate_expiry_timestamp_seconds{instance="n1",certificate="api.example.com"}', values: '97800x10 92400x30' }
      - { series: 'quorate_gateway_certificate_lifetime_seconds{instance="n1",certificate="api.example.com"}', values: '576000x40' }
    promql_expr_test:
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 10m, exp_samples: [] }
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 40m, exp_samples: [{ labels: '{alertname="QuorateHttpsCertificateEnds"}', value: 1 }] }
  - name: QuorateHttpsCertificateEnds, long-lived
    interval: 1m
    # Of a year, 15 days are left and then 13.
    input_series:
      - { series: 'up{job="quorate",instance="n1"}', values: '1x40' }
      - { series: 'quorate_gateway_certificate_expiry_timestamp_seconds{instance="n1",certificate="api.example.com"}', values: '1296000x10 1123200x30' }
      - { series: 'quorate_gateway_certificate_lifetime_seconds{instance="n1",certificate="api.example.com"}', values: '31536000x40' }
    promql_expr_test:
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 10m, exp_samples: [] }
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 40m, exp_samples: [{ labels: '{alertname="QuorateHttpsCertificateEnds"}', value: 1 }] }
  - name: QuorateHttpsCertificateEnds, removed
    interval: 1m
    # It has expired, and is then no longer served.
    input_series:
      - { series: 'up{job="quorate",instance="n1"}', values: '1x40' }
      - { series: 'quorate_gateway_certificate_expiry_timestamp_seconds{instance="n1",certificate="api.example.com"}', values: '0x10 Inf Inf Inf Inf Inf Inf Inf Inf Inf Inf' }
      - { series: 'quorate_gateway_certificate_lifetime_seconds{instance="n1",certificate="api.example.com"}', values: '576000x40' }
    promql_expr_test:
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 20m, exp_samples: [] }
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 10m, exp_samples: [{ labels: '{alertname="QuorateHttpsCertificateEnds"}', value: 1 }] }
  - name: QuorateHttpsCertificateUnusable
    interval: 1m
    input_series:
      - { series: 'up{job="quorate",instance="n1"}', values: '1x40' }
      - { series: 'quorate_gateway_certificates_unusable{instance="n1"}', values: '0x10 1x40' }
    promql_expr_test:
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 10m, exp_samples: [] }
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 40m, exp_samples: [{ labels: '{alertname="QuorateHttpsCertificateUnusable"}', value: 1 }] }
  - name: QuorateCertificateNotRenewed
    interval: 1m
    # One attempt that fails is no news: it is repeated.
    input_series:
      - { series: 'up{job="quorate",instance="n1"}', values: '1x100' }
      - { series: 'quorate_certificate_order_failures{instance="n1",certificate="shop"}', values: '0x10 1x5 0x10 1x80' }
      - { series: 'quorate_certificate_order_failures{instance="n2",certificate="shop"}', values: '0x10 1x5 0x10 1x80' }
    promql_expr_test:
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 80m, exp_samples: [] }
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 100m, exp_samples: [{ labels: '{alertname="QuorateCertificateNotRenewed"}', value: 1 }] }
  - name: QuorateUpstreamDown
    interval: 1m
    # An upstream that was deleted has no targets in either state.
    input_series:
      - { series: 'up{job="quorate",instance="n1"}', values: '1x20' }
      - { series: 'quorate_upstream_targets{instance="n1",upstream="orders",state="well"}', values: '2x10 0x10' }
      - { series: 'quorate_upstream_targets{instance="n1",upstream="orders",state="passed_over"}', values: '0x10 2x10' }
      - { series: 'quorate_upstream_targets{instance="n1",upstream="deleted",state="well"}', values: '0x20' }
      - { series: 'quorate_upstream_targets{instance="n1",upstream="deleted",state="passed_over"}', values: '0x20' }
    promql_expr_test:
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 10m, exp_samples: [] }
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 20m, exp_samples: [{ labels: '{alertname="QuorateUpstreamDown"}', value: 1 }] }
  - name: QuorateTargetPassedOver
    interval: 1m
    input_series:
      - { series: 'up{job="quorate",instance="n1"}', values: '1x30' }
      - { series: 'quorate_upstream_targets{instance="n1",upstream="orders",state="well"}', values: '2x10 1x30' }
      - { series: 'quorate_upstream_targets{instance="n1",upstream="orders",state="passed_over"}', values: '0x10 1x30' }
    promql_expr_test:
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 20m, exp_samples: [] }
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 30m, exp_samples: [{ labels: '{alertname="QuorateTargetPassedOver"}', value: 1 }] }
  - name: A target that is ejected again and again
    interval: 1m
    input_series:
      - { series: 'up{job="quorate",instance="n1"}', values: '1x30' }
      - { series: 'quorate_upstream_targets{instance="n1",upstream="orders",state="well"}', values: '1x4 2 1x4 2 1x4 2 1x4' }
      - { series: 'quorate_upstream_targets{instance="n1",upstream="orders",state="passed_over"}', values: '1x4 0 1x4 0 1x4 0 1x4' }
    promql_expr_test:
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 20m, exp_samples: [{ labels: '{alertname="QuorateTargetPassedOver"}', value: 1 }] }
  - name: QuorateUpstreamSaturated
    interval: 1m
    input_series:
      - { series: 'up{job="quorate",instance="n1"}', values: '1x30' }
      - { series: 'quorate_upstream_shed_total{instance="n1",upstream="orders",priority="low"}', values: '0x10 0+600x40' }
    promql_expr_test:
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 15m, exp_samples: [] }
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 30m, exp_samples: [{ labels: '{alertname="QuorateUpstreamSaturated"}', value: 1 }] }
  - name: QuorateSplitReturned
    interval: 1m
    input_series:
      - { series: 'up{job="quorate",instance="n1"}', values: '1x20' }
      - { series: 'quorate_split_returns{instance="n1"}', values: '0x10 1x20' }
    promql_expr_test:
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 10m, exp_samples: [] }
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 20m, exp_samples: [{ labels: '{alertname="QuorateSplitReturned"}', value: 1 }] }
  - name: QuorateUpstreamFailing
    interval: 1m
    # Requests that the gateway itself refuses do not count.
    input_series:
      - { series: 'up{job="quorate",instance="n1"}', values: '1x25' }
      - { series: 'quorate_requests_total{instance="n1",route="orders",status="200",decision="allowed"}', values: '0+600x40' }
      - { series: 'quorate_requests_total{instance="n1",route="orders",status="502",decision="allowed"}', values: '0x10 0+60x30' }
      - { series: 'quorate_requests_total{instance="n1",route="orders",status="503",decision="refused"}', values: '0+600x40' }
    promql_expr_test:
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 10m, exp_samples: [] }
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 25m, exp_samples: [{ labels: '{alertname="QuorateUpstreamFailing"}', value: 1 }] }
  - name: QuorateRouteSlow
    interval: 30s
    # One route for each cause. n2 finds nothing, and n1 restarts at 30m.
    input_series:
      - { series: 'up{job="quorate",instance="n1"}', values: '1x120' }
      - { series: 'quorate_route_slow{instance="n1",route="orders",cause="upstream"}', values: '0x21 1x37 stale 1x60' }
      - { series: 'quorate_route_slow{instance="n2",route="orders",cause="upstream"}', values: '0x120' }
      - { series: 'quorate_route_slow{instance="n3",route="search",cause="limit"}', values: '_x22 1x98' }
      - { series: 'quorate_route_slow{instance="n3",route="login",cause="gateway"}', values: '_x22 1x68 0x30' }
    promql_expr_test:
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 15m, exp_samples: [] }
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 30m, exp_samples: [{ labels: '{alertname="QuorateRouteSlow"}', value: 3 }] }
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 55m, exp_samples: [{ labels: '{alertname="QuorateRouteSlow"}', value: 2 }] }
    alert_rule_test:
      - alertname: QuorateRouteSlow
        eval_time: 45m
        exp_alerts:
          - exp_labels: { severity: warning, route: orders, cause: upstream }
            exp_annotations:
              summary: "route orders is much slower than usual, and the time goes to the upstream: run quoratectl top"
              runbook: docs/health.md#quoraterouteslow
          - exp_labels: { severity: warning, route: search, cause: limit }
            exp_annotations:
              summary: "route search is much slower than usual, and the time goes to the limit: run quoratectl top"
              runbook: docs/health.md#quoraterouteslow
          - exp_labels: { severity: warning, route: login, cause: gateway }
            exp_annotations:
              summary: "route login is much slower than usual, and the time goes to the gateway: run quoratectl top"
              runbook: docs/health.md#quoraterouteslow
  - name: QuorateRouteSlow stays silent
    interval: 1m
    # Long requests alone raise nothing: a route that is always slow, one whose streams begin late, one slow request on a
    # quiet route, and a new route. The nodes decide these cases, which node/src/service/traffic/slowness/tests.rs checks.
    # `brief` is slow for two minutes.
    input_series:
      - { series: 'up{job="quorate",instance="n1"}', values: '1x40' }
      - { series: 'quorate_request_duration_seconds_bucket{instance="n1",route="always",le="1"}', values: '0x40' }
      - { series: 'quorate_request_duration_seconds_bucket{instance="n1",route="always",le="+Inf"}', values: '0+600x40' }
      - { series: 'quorate_route_slow{instance="n1",route="always",cause="upstream"}', values: '0x40' }
      - { series: 'quorate_request_duration_seconds_bucket{instance="n1",route="streams",le="1"}', values: '0+60x10 600x29' }
      - { series: 'quorate_request_duration_seconds_bucket{instance="n1",route="streams",le="+Inf"}', values: '0+60x40' }
      - { series: 'quorate_route_slow{instance="n1",route="streams",cause="upstream"}', values: '0x40' }
      - { series: 'quorate_request_duration_seconds_bucket{instance="n1",route="quiet",le="1"}', values: '0+1x10 10x29' }
      - { series: 'quorate_request_duration_seconds_bucket{instance="n1",route="quiet",le="+Inf"}', values: '0+1x10 11x29' }
      - { series: 'quorate_route_slow{instance="n1",route="quiet",cause="upstream"}', values: '0x40' }
      - { series: 'quorate_request_duration_seconds_bucket{instance="n1",route="new",le="1"}', values: '_x10 0x30' }
      - { series: 'quorate_request_duration_seconds_bucket{instance="n1",route="new",le="+Inf"}', values: '_x10 0+600x30' }
      - { series: 'quorate_route_slow{instance="n1",route="new",cause="upstream"}', values: '_x10 0x30' }
      - { series: 'quorate_route_slow{instance="n1",route="brief",cause="upstream"}', values: '0x18 1 1 0x19' }
    promql_expr_test:
      - { expr: 'max_over_time(ALERTS{alertstate="firing"}[40m])', eval_time: 40m, exp_samples: [] }
      - { expr: 'group by (route) (ALERTS{alertstate="pending"})', eval_time: 20m, exp_samples: [{ labels: '{route="brief"}', value: 1 }] }
  - name: QuorateTargetSlow
    interval: 1m
    input_series:
      - { series: 'up{job="quorate",instance="n1"}', values: '1x25' }
      - { series: 'quorate_upstream_slow_targets{instance="n1",upstream="search"}', values: '0x10 1x15' }
      - { series: 'quorate_upstream_slow_targets{instance="n2",upstream="search"}', values: '0x25' }
    promql_expr_test:
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 10m, exp_samples: [] }
      - { expr: 'group by (alertname, upstream) (ALERTS{alertstate="firing"})', eval_time: 20m, exp_samples: [{ labels: '{alertname="QuorateTargetSlow",upstream="search"}', value: 1 }] }
  - name: QuorateIssuerKeysFailing
    interval: 1m
    input_series:
      - { series: 'up{job="quorate",instance="n1"}', values: '1x50' }
      - { series: 'quorate_issuer_key_fetches_total{instance="n1",issuer="corp",result="failed"}', values: '0x10 0+1x50' }
    promql_expr_test:
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 10m, exp_samples: [] }
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 50m, exp_samples: [{ labels: '{alertname="QuorateIssuerKeysFailing"}', value: 1 }] }
  - name: QuorateOverloaded
    interval: 1m
    input_series:
      - { series: 'up{job="quorate",instance="n1"}', values: '1x30' }
      - { series: 'quorate_refusals_total{instance="n1",problem="overloaded",reason="memory"}', values: '0x10 0+600x30' }
    promql_expr_test:
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 10m, exp_samples: [] }
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 30m, exp_samples: [{ labels: '{alertname="QuorateOverloaded"}', value: 1 }] }
  - name: QuorateConnectionsRefused
    interval: 1m
    input_series:
      - { series: 'up{job="quorate",instance="n1"}', values: '1x30' }
      - { series: 'quorate_connections_refused_total{instance="n1",listener="tls",reason="connections"}', values: '0x10 0+60x30' }
    promql_expr_test:
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 10m, exp_samples: [] }
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 30m, exp_samples: [{ labels: '{alertname="QuorateConnectionsRefused"}', value: 1 }] }
  - name: QuorateMemoryHigh
    interval: 1m
    input_series:
      - { series: 'up{job="quorate",instance="n1"}', values: '1x30' }
      - { series: 'quorate_memory_max_bytes{instance="n1"}', values: '1000x40' }
      - { series: 'quorate_memory_bytes{instance="n1"}', values: '500x10 950x30' }
    promql_expr_test:
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 10m, exp_samples: [] }
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 30m, exp_samples: [{ labels: '{alertname="QuorateMemoryHigh"}', value: 1 }] }
  - name: QuorateAccessLogDropped
    interval: 1m
    input_series:
      - { series: 'up{job="quorate",instance="n1"}', values: '1x30' }
      - { series: 'quorate_access_log_dropped_total{instance="n1"}', values: '0x10 0+5x30' }
    promql_expr_test:
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 10m, exp_samples: [] }
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 30m, exp_samples: [{ labels: '{alertname="QuorateAccessLogDropped"}', value: 1 }] }
  - name: QuorateTelemetryDropped
    interval: 1m
    input_series:
      - { series: 'up{job="quorate",instance="n1"}', values: '1x40' }
      - { series: 'quorate_telemetry_dropped_total{instance="n1",signal="traces"}', values: '0x10 0+60x40' }
    promql_expr_test:
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 10m, exp_samples: [] }
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 40m, exp_samples: [{ labels: '{alertname="QuorateTelemetryDropped"}', value: 1 }] }
  - name: QuorateLimitUnavailable
    interval: 1m
    # A limit in shadow refuses no request.
    input_series:
      - { series: 'up{job="quorate",instance="n1"}', values: '1x30' }
      - { series: 'quorate_limit_unavailable_total{instance="n1",limit="burst",mode="enforce"}', values: '0x10 0+60x30' }
      - { series: 'quorate_limit_unavailable_total{instance="n1",limit="tried",mode="shadow"}', values: '0+60x40' }
    promql_expr_test:
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 10m, exp_samples: [] }
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 30m, exp_samples: [{ labels: '{alertname="QuorateLimitUnavailable"}', value: 1 }] }
  - name: QuorateLimitNearCapacity
    interval: 1m
    # The leader changes at 15m, and the crowd leaves at 21m.
    input_series:
      - { series: 'up{job="quorate",instance="n1"}', values: '1x30' }
      - { series: 'quorate_limit_near_capacity{instance="n1",limit="guests",part="leader"}', values: '_x10 1x4 0x15' }
      - { series: 'quorate_limit_near_capacity{instance="n2",limit="guests",part="leader"}', values: '_x16 1x4 0x9' }
    promql_expr_test:
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 9m, exp_samples: [] }
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 10m, exp_samples: [{ labels: '{alertname="QuorateLimitNearCapacity"}', value: 1 }] }
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 30m, exp_samples: [] }
    alert_rule_test:
      - alertname: QuorateLimitNearCapacity
        eval_time: 15m
        exp_alerts:
          - exp_labels: { severity: warning, limit: guests, part: leader }
            exp_annotations:
              summary: "limit guests has so many callers that the capacity (leader) is nearly used up: 503 follows"
              runbook: docs/health.md#quoratelimitnearcapacity
  - name: QuorateLimitOverflows
    interval: 1m
    input_series:
      - { series: 'up{job="quorate",instance="n1"}', values: '1x50' }
      - { series: 'quorate_limit_overflows_total{instance="n1",limit="burst"}', values: '0x10 0+60x50' }
    promql_expr_test:
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 10m, exp_samples: [] }
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 50m, exp_samples: [{ labels: '{alertname="QuorateLimitOverflows"}', value: 1 }] }
  - name: QuorateRefusalsSpike
    interval: 1m
    # From one in two seconds to twenty a second.
    input_series:
      - { series: 'up{job="quorate",instance="n1"}', values: '1x320' }
      - { series: 'quorate_refusals_total{instance="n1",problem="unauthenticated",reason="no-credential"}', values: '0+30x300 9000+1200x30' }
    promql_expr_test:
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 300m, exp_samples: [] }
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 320m, exp_samples: [{ labels: '{alertname="QuorateRefusalsSpike"}', value: 1 }] }
  - name: QuorateManySuspended
    interval: 1m
    # Every node says the same of the cluster.
    input_series:
      - { series: 'up{job="quorate",instance="n1"}', values: '1x30' }
      - { series: 'quorate_suspended_callers{instance="n1"}', values: '3x10 11x20' }
      - { series: 'quorate_suspended_callers{instance="n2"}', values: '3x10 11x20' }
    promql_expr_test:
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 10m, exp_samples: [] }
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 30m, exp_samples: [{ labels: '{alertname="QuorateManySuspended"}', value: 1 }] }
  - name: QuorateTrafficSpike
    interval: 1m
    # From two requests a second to sixty.
    input_series:
      - { series: 'up{job="quorate",instance="n1"}', values: '1x320' }
      - { series: 'quorate_requests_total{instance="n1",route="orders",status="200",decision="allowed"}', values: '0+120x300 36000+3600x30' }
    promql_expr_test:
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 300m, exp_samples: [] }
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 320m, exp_samples: [{ labels: '{alertname="QuorateTrafficSpike"}', value: 1 }] }
  - name: QuorateUnusualCallers
    interval: 1m
    # The first one counts too, because the counter was there before.
    input_series:
      - { series: 'up{job="quorate",instance="n1"}', values: '1x20' }
      - { series: 'quorate_unusual_callers_total{instance="n1",kind="network"}', values: '0x10 1x20' }
    promql_expr_test:
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 10m, exp_samples: [] }
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 20m, exp_samples: [{ labels: '{alertname="QuorateUnusualCallers"}', value: 1 }] }
  - name: QuorateTrafficChanged
    interval: 15m
    # After a week at ten requests a second there is one.
    input_series:
      - { series: 'up{job="quorate",instance="n1"}', values: '1x696' }
      - { series: 'quorate_requests_total{instance="n1",route="orders",status="200",decision="allowed"}', values: '0+9000x680 6129000+900x16' }
    promql_expr_test:
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 10200m, exp_samples: [] }
      - { expr: 'group by (alertname) (ALERTS{alertstate="firing"})', eval_time: 10440m, exp_samples: [{ labels: '{alertname="QuorateTrafficChanged"}', value: 1 }] }

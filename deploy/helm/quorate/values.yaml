# Nodes. The first `voters` of them vote; further ones serve just the same, and can be added and taken away at any time.
replicas: 3
# 1, 3 or 5. Read when the cluster is created; later change it here and with `quoratectl cluster settings set --voters`.
voters: 3

image:
  # deploy/image/build.sh makes the images REPOSITORY:TAG and REPOSITORY:TAG-join.
  repository: quorate
  # The version of the chart's programs unless set.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# Settings of all nodes, by the names of docs/settings.md without QUORATE_, for example
#   gateway_trusted_proxies: 10.0.0.0/8
settings:
  # Time for all hosts to learn that a pod is terminating.
  drain_delay: 10s

storage:
  size: 5Gi
  # The default class of the Kubernetes cluster unless set.
  class: ""

# A claim of a volume that all pods can write to (ReadWriteMany): there the leader saves a backup every six hours.
backups:
  claim: ""

resources:
  requests: { cpu: 500m, memory: 512Mi }
  limits: { memory: 2Gi }

# The Service that clients connect to.
service:
  type: ClusterIP
  annotations: {}

tls:
  # A Secret of type kubernetes.io/tls. With it HTTPS is served on port 443.
  secretName: ""

# /serving keeps a node that is cut off from the majority in the service for as long as it serves any route. /readyz takes it out,
# so that the service has no endpoints when the majority is lost.
readiness: /serving

# What happens to a pod for which there is no other host, or no zone with fewer pods: DoNotSchedule or ScheduleAnyway.
spread:
  hosts: DoNotSchedule
  zones: ScheduleAnyway

# Allowed sources for each listener, as `from` of a NetworkPolicy. An empty list allows all.
networkPolicy:
  enabled: true
  gateway: []
  # Health checks come from the hosts and are always let in. Metrics are not secret, and not public either.
  ops:
    - namespaceSelector: {}
  # Operators, beside the nodes themselves. `kubectl port-forward` needs no rule.
  admin:
    - podSelector: { matchLabels: { quorate/admin: "true" } }

# For the Prometheus operator.
serviceMonitor:
  enabled: false
  labels: {}

# Adds and removes non-voting nodes. `replicas` is the minimum.
autoscaling:
  enabled: false
  maxReplicas: 10
  cpu: 70

# Nodes. The first `voters` of them vote; further ones serve just the same, and can be added and taken away at any time.
replicas: 3
# 1, 3, 5 or 7. Read when the cluster is created; later change it here and with `quoratectl cluster settings set --voters`.
voters: 3
# This many pods after the voters are spares, which take over the vote of a dead voter. They count towards `replicas`.
spares: 0

image:
  # deploy/image/build.sh makes the images REPOSITORY:TAG and REPOSITORY:TAG-join.
  repository: quorate
  # Unless set: the chart's appVersion, with `_` for `+`. A tag that is set stays through `helm upgrade --reuse-values`.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# Settings of all nodes, by the names of docs/settings.md without QUORATE_, for example
#   gateway_trusted_proxies: [10.0.0.0/8, 192.168.0.0/16]
#   gateway_body_bytes_max: 10485760
settings:
  # Time for all hosts to learn that a pod is terminating.
  drain_delay: 10s

# How long a pod may take to stop. Unless set: drain_delay plus drain_timeout plus 20 s, and at least 60 s.
terminationGracePeriodSeconds: null

# The family of the pods' primary address: IPv4 or IPv6. With IPv6 the nodes listen on [::].
ipFamily: IPv4

# Volumes for files that settings name, such as firewall rules or bucket credentials, and where every node mounts them.
extraVolumes: []
extraVolumeMounts: []

# Further variables of the nodes, as `env` and `envFrom` of a container: HTTPS_PROXY, or those that `env:NAME` secrets read.
extraEnv: []
envFrom: []
# Annotations of the nodes' pods.
podAnnotations: {}

# For all pods of the chart.
nodeSelector: {}
tolerations: []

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
  # For LoadBalancer and NodePort. Local keeps the client's address; Cluster, the default of Kubernetes, usually hides it.
  externalTrafficPolicy: ""

tls:
  # Serve HTTPS on port 443 with the certificates stored in the cluster, such as those from ACME.
  enabled: false
  # A Secret of type kubernetes.io/tls. With it HTTPS is served on port 443, regardless of `enabled`.
  secretName: ""

# /serving keeps a node that is cut off from the majority in the service for as long as it serves any route. /readyz takes it out,
# so that the service has no endpoints when the majority is lost.
readiness: /serving

# What happens to a pod for which there is no other host, or no zone with fewer pods: DoNotSchedule or ScheduleAnyway.
spread:
  hosts: DoNotSchedule
  zones: ScheduleAnyway
  # With `hosts: DoNotSchedule`, hold pods back while there are fewer hosts than voters.
  hostPerVoter: true

# Allowed sources for each listener, as `from` of a NetworkPolicy. An empty list allows all.
networkPolicy:
  enabled: true
  gateway: []
  # Health checks come from the hosts and are always let in. Metrics are not secret, and not public either.
  ops:
    - namespaceSelector: {}
  # With settings.decisions_bind: the proxies and applications that ask. They can name any client address, so narrow this.
  decisions:
    - namespaceSelector: {}
  # Operators, beside the nodes themselves. `kubectl port-forward` needs no rule.
  admin:
    - podSelector: { matchLabels: { quorate/admin: "true" } }

# For the Prometheus operator.
serviceMonitor:
  enabled: false
  labels: {}
  # The label `cluster` of all metrics. NAMESPACE/RELEASE unless set.
  cluster: ""

# Adds and removes non-voting nodes. `replicas` is the minimum.
autoscaling:
  enabled: false
  maxReplicas: 10
  cpu: 70

# Non-voting nodes without a volume, which leave the cluster when they stop (docs/kubernetes.md). Excludes `autoscaling.enabled`.
pool:
  enabled: false
  # The Secret whose key `token` holds a pool token. RELEASE-pool unless set.
  tokenSecret: ""
  replicas: 1
  # Scales by the metric quorate_nodes_wanted, which needs a Prometheus adapter. `replicas` is the minimum.
  autoscaling:
    enabled: false
    maxReplicas: 10

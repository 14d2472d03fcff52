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

# Settings of all nodes, by the names of docs/settings.md without QUORATE_. An unknown name is an error. For example:
#   gateway_trusted_proxies: [10.0.0.0/8, 192.168.0.0/16]
#   gateway_body_bytes_max: 10485760
#   admin_log: /var/log/quorate/admin.log     (on a volume of extraVolumes; by default it is part of the pod's log)
settings:
  # Time for all hosts to learn that a pod is terminating.
  drain_delay: 10s

# How long a pod may take to stop. A voter first waits until the others are a majority without it, and then drains.
# The drain gets drain_delay plus drain_timeout plus 20 s, and at least 60 s. A load balancer gets 30 s before it.
# Unless set: a week, and for the pool only the drain.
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
# Further containers of the nodes' pods. Each must exit on SIGTERM, or it keeps its pod for the whole grace period.
# One that the node needs while it stops belongs in extraInitContainers, with `restartPolicy: Always`.
extraContainers: []
extraInitContainers: []
# Lets those containers send signals to the node, as one that rotates log files must. They can then read its files too.
shareProcessNamespace: false
# For the nodes' pods. The other pods get only its nodeAffinity.
affinity: {}
# For the nodes' pods, instead of `spread`.
topologySpreadConstraints: []

# Labels of all objects and pods.
commonLabels: {}

# For all pods of the chart, as in a pod's spec.
podLabels: {}
nodeSelector: {}
tolerations: []
priorityClassName: ""
runtimeClassName: ""
schedulerName: ""
dnsConfig: {}
hostAliases: []
# Each replaces the chart's own, which runs as user 65532 and meets the Pod Security level `restricted`.
podSecurityContext: {}
securityContext: {}

serviceAccount:
  create: true
  # The release's name unless set. The chart lets this account read the admin's context.
  name: ""
  annotations: {}

storage:
  size: 5Gi
  # The default class of the Kubernetes cluster unless set.
  class: ""

encryption:
  # A Secret whose key `keys` holds the keys that encrypt volumes and backups, one per line, as `openssl rand -base64 32` prints them.
  # A volume is encrypted from its creation, or never. Changed keys take effect without a restart.
  secretName: ""

# A claim of a volume that all pods can write to (ReadWriteMany): there the leader saves a backup every six hours.
backups:
  claim: ""

# Begins the cluster from a backup (docs/kubernetes.md).
restore:
  # A backup, or a folder of them, as the pods see it. The claim above is /var/backups/quorate.
  backup: ""
  # The backup's revision, which confirms that later changes are lost. Until it is set, the first pod only reports them.
  acceptLossAfter: null
  # continue (from the newest known counts), exhaust or reset.
  quotas: continue

resources:
  requests: { cpu: 500m, memory: 512Mi }
  limits: { memory: 2Gi }
# For the containers `hold`, `leave`, `renew` and `credentials`. Unless set, each requests 10m and 16Mi, and may use 256Mi.
helperResources: {}

# The Service that clients connect to.
service:
  type: ClusterIP
  annotations: {}
  labels: {}
  # For LoadBalancer.
  loadBalancerClass: ""
  loadBalancerSourceRanges: []
  # For LoadBalancer and NodePort. Local, the default of a LoadBalancer, keeps the client's address. Cluster usually hides it.
  externalTrafficPolicy: ""

tls:
  # Serve HTTPS on port 443 with the certificates stored in the cluster, such as those from ACME.
  enabled: false
  # A Secret of type kubernetes.io/tls. With it HTTPS is served on port 443, regardless of `enabled`.
  # A renewed certificate takes effect without a restart.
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

# Configures the cluster from Gateway API objects (docs/gateway-api.md). Their CRDs must be installed first.
controller:
  enabled: false
  # One writes. The others take over when it stops.
  replicas: 1
  # The GatewayClass and its controllerName. Each release in a Kubernetes cluster needs its own of both.
  className: quorate
  name: quorate.dev/gateway-controller
  # The CRD of RouteGuard. Only one release in a Kubernetes cluster can install it.
  installCRD: true
  # The operator that the chart creates for the controller. After revoking it, choose another name.
  operator: kubernetes-controller
  clusterDomain: cluster.local
  # error, warn, info or debug.
  logLevel: info
  # The Service of each Gateway. A Gateway is not Programmed until its Service has an address.
  service:
    type: LoadBalancer
    annotations: {}
    externalTrafficPolicy: ""
    # The keys that a Gateway may set in `infrastructure`. A final * matches any rest. Any other key refuses the Gateway.
    allowedLabels: []
    allowedAnnotations: []
    # The networks in which a Gateway may ask for `addresses`, such as 203.0.113.0/28.
    allowedAddresses: []
  # Requests go only to pods in these networks. Unless set: all addresses except loopback and link-local ones.
  podNetworks: []
  resources:
    requests: { cpu: 200m, memory: 128Mi }
    limits: { memory: 512Mi }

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

#!/usr/bin/env bash
# Runs Kubernetes for tests: a control plane with DNS and a registry, and hosts with a kubelet, containerd and kube-proxy.
# The cluster has its own network, mount and process namespaces, and cannot reach anything outside them.
#
#   cluster.sh up                      start the cluster, unless it is running
#   cluster.sh run COMMAND...          run a command in its network, with kubectl, helm and skopeo configured
#   cluster.sh image NAME PROGRAM...   push registry.example.com/NAME, with busybox and these programs in /usr/bin
#                                      With START set, it runs that command whatever a pod's `args` are.
#   cluster.sh cut NUMBER              disconnect a host, whose processes keep running
#   cluster.sh mend NUMBER             reconnect it
#   cluster.sh api stop|start          kill the API server, or start it again
#   cluster.sh usage                   print the CPU time and memory of the control plane and each host
#   cluster.sh down                    stop the cluster and delete its state
#
#   KUBERNETES_DIR       holds `tools`, which the first `up` downloads, and `state` with the logs in `state/log`
#   KUBERNETES_HOSTS     the number of hosts, 1 to 9 (3)
#   KUBERNETES_DNS_TTL   how many seconds DNS may return a pod's previous address (30)
#
# Needs root on Debian 12 with cgroup v1. NetworkPolicy is not enforced, and there are no load balancers, resource metrics
# or IPv6 addresses. Volumes are folders that all hosts share, so a pod with a volume can move to another host.
set -euo pipefail

export KUBERNETES_DIR=${KUBERNETES_DIR:-${TMPDIR:-/tmp}/quorate-test-cluster}
KUBERNETES_DIR=$(realpath --canonicalize-missing --no-symlinks "$KUBERNETES_DIR")
script=$(realpath "$0")
tools=$KUBERNETES_DIR/tools
state=$KUBERNETES_DIR/state
# Names the cgroups, and marks the cluster's first process.
identity=quorate-kubernetes-$(printf %s "$KUBERNETES_DIR" | sha256sum | cut -c 1-10)

CONTROL_ADDRESS=10.200.0.1
SERVICE_RANGE=10.96.0.0/16
REGISTRY=registry.example.com
HIERARCHIES=(blkio cpu cpuacct cpuset devices freezer memory pids systemd)
VOLUMES=100 # A released volume is not used again.
WAIT_SECONDS_MAX=300

PATH=$tools/conda/bin:$tools/debian/usr/bin:$tools/debian/usr/sbin:$tools/debian/bin:$PATH:/usr/sbin:/sbin
export KUBECONFIG=$state/kubeconfig KUBECACHEDIR=$state/kubectl
export HELM_{CACHE,CONFIG,DATA}_HOME="$state/helm"

die() {
  echo "cluster.sh: $*" >&2
  exit 1
}

wait_for() { # description, command
  local what=$1 limit=$((SECONDS + WAIT_SECONDS_MAX))
  shift
  while ! "$@" >/dev/null 2>&1; do
    ((SECONDS < limit)) || die "waited $WAIT_SECONDS_MAX s for $what. The logs are in $state/log."
    sleep 0.5
  done
}

host_numbers() { seq "$(cat "$state/host-count")"; }
host_address() { echo "10.200.0.1$1"; }
pod_range() { echo "10.244.$1.0/24"; }

# What /proc/self/cgroup and mount(8) call a hierarchy.
hierarchy_option() { if [ "$1" = systemd ]; then echo name=systemd; else echo "$1"; fi; }

## The machine

check_machine() {
  local program hierarchy
  [ "$(id -u)" = 0 ] || die 'the cluster needs root.'
  for program in dpkg ip jq nft nsenter openssl unshare; do
    command -v "$program" >/dev/null || die "$program is missing. Run tests/prerequisites/install.sh."
  done
  unshare --cgroup --mount --net --pid --fork --mount-proc true 2>/dev/null ||
    die 'this machine does not permit new namespaces. A container must be privileged.'
  for hierarchy in "${HIERARCHIES[@]}"; do
    [[ -w /sys/fs/cgroup/$hierarchy/tasks && ! -L /sys/fs/cgroup/$hierarchy ]] ||
      die "/sys/fs/cgroup/$hierarchy is not a writable hierarchy of its own. The cluster needs cgroup v1."
  done
}

# Debian's packages are only extracted, because installing them would start their services on the machine.
download_tools() {
  local archive
  command -v micromamba >/dev/null || die 'micromamba is missing: see https://mamba.readthedocs.io'
  rm -rf "$tools"/{archives,conda,debian}
  mkdir -p "$tools/archives"
  micromamba create --yes --quiet --channel conda-forge --prefix "$tools/conda" \
    coredns=1.8.4 etcd=3.4.16 kubernetes-{client,server}=1.34.3 kubernetes-helm=4.2.0 >/dev/null
  env --chdir "$tools/archives" apt-get download -qq busybox-static containerd containernetworking-plugins \
    docker-registry libdevmapper1.02.1 libgpgme11 runc skopeo || die 'a download failed. Run apt-get update.'
  for archive in "$tools"/archives/*.deb; do dpkg --extract "$archive" "$tools/debian"; done
  mv "$tools"/debian/usr/bin/skopeo{,.real}
  rm -r "$tools/archives"
  touch "$tools/complete"
}

# Clusters can share `tools`, so each has its own wrapper that keeps skopeo's files in its state.
write_skopeo_wrapper() {
  local libraries
  libraries=lib/$(uname -m)-linux-gnu
  printf '[[registry]]\nlocation = "%s"\ninsecure = true\n' "$REGISTRY" >"$state/registries.conf"
  install -D /dev/stdin "$state/bin/skopeo" <<END
#!/bin/sh
LD_LIBRARY_PATH='$tools/debian/usr/$libraries:$tools/debian/$libraries' _CONTAINERS_ROOTLESS_UID=1 \\
  XDG_DATA_HOME='$state' XDG_RUNTIME_DIR='$state' \\
  exec skopeo.real --insecure-policy --registries-conf '$state/registries.conf' "\$@"
END
}

# The groups are children of the caller's, so the caller's limits also bound the pods.
create_cgroups() {
  local hierarchy own root group
  for hierarchy in "${HIERARCHIES[@]}"; do
    own=$(awk -F : -v name="$(hierarchy_option "$hierarchy")" '$2 == name { print $3 }' /proc/self/cgroup)
    root=/sys/fs/cgroup/$hierarchy${own%/}/$identity
    mkdir -p "$root" "$state/cgroup"
    ln -s "$root" "$state/cgroup/$hierarchy"
    for group in . control $(host_numbers | sed s/^/host/); do
      mkdir -p "$root/$group"
      # A new cpuset is empty, and accepts no process.
      [ "$hierarchy" != cpuset ] || cp "$root"/../cpuset.{cpus,mems} "$root/$group"
    done
  done
  # The default weight is that of a single process, which starves the cluster on a busy machine.
  echo 8192 >"$state/cgroup/cpu/cpu.shares"
}

join_cgroup() { # name
  local root
  for root in "$state"/cgroup/*; do echo 0 >"$root/$1/cgroup.procs"; done
}

## Inside the cluster

start() { # name of the log, command
  local log=$state/log/$1
  shift
  "$@" >>"$log" 2>&1 &
}

# The first process of a process namespace must stay, and must collect the orphans.
reap_orphans() {
  while true; do
    sleep infinity &
    wait || true
  done
}

# One admin certificate serves all components. Pods have service accounts, so RBAC applies to them.
write_credentials() {
  local request=(openssl req -x509 -days 30 -nodes -newkey ec -pkeyopt ec_paramgen_curve:prime256v1)
  "${request[@]}" -subj /CN=test-cluster -out ca.pem -keyout ca.key -addext keyUsage=critical,keyCertSign
  "${request[@]}" -subj /CN=admin/O=system:masters -out admin.pem -keyout admin.key -CA ca.pem -CAkey ca.key \
    -addext basicConstraints=CA:false \
    -addext "subjectAltName=DNS:kubernetes.default.svc,IP:10.96.0.1,IP:$CONTROL_ADDRESS"
  openssl ecparam -genkey -noout -name prime256v1 -out accounts.key
  install -m 600 /dev/stdin "$KUBECONFIG" <<END
apiVersion: v1
kind: Config
current-context: test
contexts: [{ name: test, context: { cluster: test, user: admin } }]
clusters: [{ name: test, cluster: { server: "https://$CONTROL_ADDRESS:6443", certificate-authority: "$state/ca.pem" } }]
users: [{ name: admin, user: { client-certificate: "$state/admin.pem", client-key: "$state/admin.key" } }]
END
}

create_network() {
  local number peer
  ip link set lo up
  ip link add name switch up type bridge
  ip address add "$CONTROL_ADDRESS/24" dev switch
  for number in $(host_numbers); do
    ip netns add "host$number"
    ip link add name "host$number" up master switch type veth peer name eth0 netns "host$number"
    ip route add "$(pod_range "$number")" via "$(host_address "$number")"
    ip -netns "host$number" -batch - <<END
link set lo up
link set eth0 up
address add $(host_address "$number")/24 dev eth0
route add default via $CONTROL_ADDRESS
END
    for peer in $(host_numbers | grep -vx "$number"); do
      ip -netns "host$number" route add "$(pod_range "$peer")" via "$(host_address "$peer")"
    done
  done
  ip route add "$SERVICE_RANGE" via "$(host_address 1)"
}

# Runs the API server whenever `api stop` has not asked otherwise.
supervise_api_server() {
  while true; do
    if [ ! -e api-stopped ]; then
      kube-apiserver --advertise-address "$CONTROL_ADDRESS" --etcd-servers http://127.0.0.1:2379 \
        --authorization-mode RBAC --client-ca-file ca.pem --service-cluster-ip-range "$SERVICE_RANGE" \
        --{tls-cert-file,kubelet-client-certificate}=admin.pem --{tls-private-key-file,kubelet-client-key}=admin.key \
        --service-account-{key,signing-key}-file=accounts.key --service-account-issuer https://kubernetes.default.svc \
        --kubelet-preferred-address-types InternalIP &
      echo $! >api-pid
      wait $! || true
    fi
    sleep 0.5
  done
}

start_control_plane() {
  local component=(--kubeconfig "$KUBECONFIG" --secure-port 0 --leader-elect=false)
  cat >registry.yaml <<END
version: 0.1
http: { addr: "$CONTROL_ADDRESS:80" }
storage: { filesystem: { rootdirectory: "$state/registry" } }
END
  cat >Corefile <<END
. {
  template ANY ANY {
    rcode NXDOMAIN
  }
}
cluster.local in-addr.arpa {
  cache 30
  errors
  kubernetes cluster.local in-addr.arpa {
    ttl ${KUBERNETES_DNS_TTL:-30}
    kubeconfig $KUBECONFIG test
  }
}
END
  start registry docker-registry serve registry.yaml
  start etcd etcd --data-dir etcd --{listen,advertise}-client-urls=http://127.0.0.1:2379
  start kube-apiserver supervise_api_server
  wait_for 'the API server' kubectl get --raw /readyz
  start coredns coredns -conf Corefile
  start kube-scheduler kube-scheduler "${component[@]}"
  start kube-controller-manager kube-controller-manager "${component[@]}" --root-ca-file ca.pem \
    --service-account-private-key-file accounts.key --flex-volume-plugin-dir "$state/flex-volumes"
}

# Gives a host its own /var, /run and cgroup tree.
mount_host_files() {
  local hierarchy setting copy
  mount --bind lib /var/lib
  mount --bind log /var/log
  mount --types tmpfs tmpfs /run
  mount --types sysfs --read-only sysfs /sys
  mount --types tmpfs tmpfs /sys/fs/cgroup
  for hierarchy in "${HIERARCHIES[@]}"; do
    mount --mkdir --types cgroup --options "$(hierarchy_option "$hierarchy")" cgroup "/sys/fs/cgroup/$hierarchy"
  done
  # These settings have no namespace. The kubelet reads the values that it demands from copies, and can change nothing.
  for setting in /proc/sys/{fs,kernel,vm}; do mount --bind --read-only "$setting" "$setting"; done
  for setting in kernel/{panic=10,panic_on_oops=1,keys/root_maxbytes=25000000,keys/root_maxkeys=1000000} \
    vm/{overcommit_memory=1,panic_on_oom=0}; do
    copy=$(mktemp --tmpdir=/run)
    echo "${setting##*=}" >"$copy"
    mount --bind "$copy" "/proc/sys/${setting%%=*}"
  done
  mount --make-rshared /
}

# Without CAP_SYS_RESOURCE, no process can lower its OOM score or raise its file limit, so all keep the caller's.
write_host_settings() { # number
  local oom_score
  oom_score=$(cat /proc/self/oom_score_adj)
  jq --null-input --arg subnet "$(pod_range "$1")" '{ name: "pods", cniVersion: "0.4.0",
    plugins: [{ type: "ptp", ipam: { type: "host-local", $subnet, routes: [{ dst: "0.0.0.0/0" }] } }] }' >cni/pods.conflist
  cat >containerd.toml <<END
version = 2
disabled_plugins = ["io.containerd.snapshotter.v1.btrfs", "io.containerd.snapshotter.v1.aufs", "io.containerd.internal.v1.opt"]

[plugins."io.containerd.grpc.v1.cri"]
disable_apparmor = true
restrict_oom_score_adj = true
sandbox_image = "$REGISTRY/pause:latest"
cni.bin_dir = "$tools/debian/usr/lib/cni"
cni.conf_dir = "$PWD/cni"
registry.mirrors."*".endpoint = ["http://$CONTROL_ADDRESS"]
END
  cat >kubelet.yaml <<END
kind: KubeletConfiguration
apiVersion: kubelet.config.k8s.io/v1beta1
authentication: { x509: { clientCAFile: "$state/ca.pem" } }
clusterDomain: cluster.local
clusterDNS: [$CONTROL_ADDRESS]
containerRuntimeEndpoint: unix:///run/containerd/containerd.sock
evictionHard: { memory.available: 100Mi }
failSwapOn: false
imageGCHighThresholdPercent: 100
makeIPTablesUtilChains: false
maxOpenFiles: $(ulimit -Hn)
oomScoreAdj: $oom_score
protectKernelDefaults: true
volumePluginDir: /var/lib/kubelet/flex-volumes
END
  cat >kube-proxy.yaml <<END
kind: KubeProxyConfiguration
apiVersion: kubeproxy.config.k8s.io/v1alpha1
clientConnection: { kubeconfig: "$KUBECONFIG" }
clusterCIDR: 10.244.0.0/16
# Zero leaves the size of the machine's table as it is.
conntrack: { min: 0, maxPerCore: 0 }
mode: nftables
oomScoreAdj: $oom_score
END
}

be_host() { # number
  mkdir -p "$state/host$1"/{cni,lib,log}
  cd "$state/host$1"
  hostname "host$1"
  mount_host_files
  write_host_settings "$1"
  echo 1 >/proc/sys/net/ipv4/ip_forward
  start "containerd$1" containerd --config containerd.toml
  wait_for containerd test -S /run/containerd/containerd.sock
  start "kubelet$1" kubelet --config kubelet.yaml --kubeconfig "$KUBECONFIG" --node-ip "$(host_address "$1")" \
    --node-labels "topology.kubernetes.io/zone=zone$1"
  start "kube-proxy$1" kube-proxy --config kube-proxy.yaml
  reap_orphans
}

launch_host() { # number
  join_cgroup "host$1"
  exec nsenter --net="/run/netns/host$1" unshare --cgroup --ipc --mount --pid --uts --fork --mount-proc "$script" be_host "$1"
}

be_cluster() {
  local number
  cd "$state"
  unset {http,https}_proxy {HTTP,HTTPS}_PROXY
  mount --types tmpfs tmpfs /run
  mount --bind hosts /etc/hosts
  mount --bind resolv.conf /etc/resolv.conf
  write_credentials
  create_network
  touch has-network
  (join_cgroup control && start_control_plane)
  for number in $(host_numbers); do start "host$number" launch_host "$number"; done
  reap_orphans
}

## The verbs

# Prints the process ID of `be_cluster`, or fails if the cluster is not running.
first_process() {
  local launcher child
  launcher=$(cat "$state/launcher" 2>/dev/null) || return
  # The ID may belong to another program by now.
  grep --quiet --no-messages --text --fixed-strings "$identity" "/proc/$launcher/cmdline" || return
  child=$(cat "/proc/$launcher/task/$launcher/children")
  [ -n "$child" ] && echo "${child% }"
}

# The command keeps the caller's files and processes, so it can call this script too.
run() {
  local process
  process=$(first_process) || die "no cluster is running in $KUBERNETES_DIR. Start one with: $0 up"
  # shellcheck disable=SC2016
  PATH=$state/bin:$PATH KUBERNETES_INSIDE=$KUBERNETES_DIR env --unset={http,https}_proxy --unset={HTTP,HTTPS}_PROXY \
    nsenter --target "$process" --net unshare --mount sh -ec \
    'mount --bind "$0/hosts" /etc/hosts; mount --bind "$0/resolv.conf" /etc/resolv.conf; exec "$@"' "$state" "$@"
}

# Moves a file into an OCI layout, and prints its descriptor.
add_blob() { # layout, file, media type
  local hash
  hash=$(sha256sum <"$2" | cut -c 1-64)
  jq --null-input --arg mediaType "application/vnd.oci.image.$3" --arg digest "sha256:$hash" \
    --argjson size "$(wc --bytes <"$2")" '{ $mediaType, $digest, $size }'
  mv "$2" "$1/blobs/sha256/$hash"
}

image() { # name, programs
  local name=${1:?the image needs a name} layout root program library layer config manifest
  shift
  run true
  layout=$(mktemp --directory --tmpdir="$state")
  root=$layout/root
  install -d "$layout/blobs/sha256" "$root/bin"
  install -d -m 1777 "$root/tmp"
  install "$tools/debian/bin/busybox" "$root/bin"
  for program in $("$root/bin/busybox" --list); do [ -e "$root/bin/$program" ] || ln -s busybox "$root/bin/$program"; done
  for program; do
    program=$(command -v "$program") || die "a program for the image $name does not exist."
    install -D --target-directory "$root/usr/bin" "$program"
    for library in $(ldd "$program" 2>/dev/null | grep --only-matching '/[^ ]*'); do
      # Without an ld.so.cache, the loader searches only its own folders.
      [[ $library = /lib* ]] && place=$library || place=/usr/lib/${library##*/}
      install -D "$library" "$root$place"
    done
  done
  tar --create --file "$layout/new" --directory "$root" .
  layer=$(add_blob "$layout" "$layout/new" layer.v1.tar)
  jq --arg architecture "$(dpkg --print-architecture)" '{ os: "linux", $architecture, rootfs: { type: "layers", diff_ids: [.digest] },
    config: ({ Env: ["PATH=/usr/bin:/bin"], User: "65534:65534" } +
      if env.START then { Entrypoint: ["/bin/sh", "-c", "exec " + env.START] } else { Cmd: ["/bin/sleep", "inf"] } end) }' \
    <<<"$layer" >"$layout/new"
  config=$(add_blob "$layout" "$layout/new" config.v1+json)
  jq --argjson config "$config" '{ schemaVersion: 2, $config, layers: [.] }' <<<"$layer" >"$layout/new"
  manifest=$(add_blob "$layout" "$layout/new" manifest.v1+json)
  jq '{ schemaVersion: 2, manifests: [.] }' <<<"$manifest" >"$layout/index.json"
  jq --null-input '{ imageLayoutVersion: "1.0.0" }' >"$layout/oci-layout"
  run skopeo copy --quiet "oci:$layout" "docker://$REGISTRY/$name"
  rm -r "$layout"
}

create_volumes() {
  seq --format "$state/volumes/%g" "$VOLUMES" | xargs --delimiter '\n' mkdir -p
  jq --null-input --arg folder "$state/volumes" --argjson count "$VOLUMES" '
    { apiVersion: "storage.k8s.io/v1", kind: "StorageClass", provisioner: "kubernetes.io/no-provisioner",
      metadata: { name: "local", annotations: { "storageclass.kubernetes.io/is-default-class": "true" } },
      volumeBindingMode: "WaitForFirstConsumer" },
    (range(1; $count + 1) | { apiVersion: "v1", kind: "PersistentVolume", metadata: { name: "volume\(.)" }, spec: {
      storageClassName: "local", local: { path: "\($folder)/\(.)" }, capacity: { storage: "10Gi" },
      accessModes: ["ReadWriteOnce", "ReadWriteMany"],
      nodeAffinity: { required: { nodeSelectorTerms: [{ matchExpressions: [{ key: "kubernetes.io/os", operator: "Exists" }] }] } } } })' |
    run kubectl create --validate=false --filename - >/dev/null
}

all_hosts_accept_pods() {
  run kubectl get nodes --output json |
    jq --exit-status --argjson count "$(cat "$state/host-count")" '.items | map(select(.spec.taints | not)) | length == $count'
}

up() {
  if [ -e "$state/ready" ] && first_process >/dev/null; then return; fi
  [[ ${KUBERNETES_HOSTS:-3} = [1-9] ]] || die 'KUBERNETES_HOSTS must be a number from 1 to 9.'
  check_machine
  down
  [ -e "$tools/complete" ] || download_tools
  mkdir -p "$state/log"
  echo "${KUBERNETES_HOSTS:-3}" >"$state/host-count"
  printf '127.0.0.1 localhost\n%s %s\n' "$CONTROL_ADDRESS" "$REGISTRY" >"$state/hosts"
  printf 'nameserver %s\nsearch cluster.local\n' "$CONTROL_ADDRESS" >"$state/resolv.conf"
  write_skopeo_wrapper
  create_cgroups
  start cluster setsid unshare --mount --net --pid --fork --kill-child --mount-proc "$script" be_cluster "$identity" </dev/null
  echo $! >"$state/launcher"
  wait_for 'the network' test -e "$state/has-network"
  wait_for 'the API server' run kubectl get --raw /readyz
  image pause
  create_volumes
  wait_for 'the hosts' all_hosts_accept_pods
  wait_for 'the default service account' run kubectl get serviceaccount default
  touch "$state/ready"
}

down() {
  local process root
  # The kernel kills the rest of the process namespace.
  if process=$(first_process); then
    kill -KILL "$process"
    wait_for 'the processes to end' test ! -e "/proc/$process"
  fi
  for root in "$state"/cgroup/*; do
    [ ! -d "$root" ] || wait_for 'the cgroups to empty' find "$(readlink "$root")" -depth -type d -delete
  done
  rm -rf "$state"
}

# Commands of `run` reach Services through the kube-proxy of the first connected host.
set_link() { # number, up or down
  local router
  run true
  host_numbers | grep --quiet --line-regexp --fixed-strings -- "$1" || die "there is no host '$1'."
  run ip link set "host$1" "$2"
  # A host that returns must not route the clients: until it has caught up, its kube-proxy sends them to deleted pods.
  [ "$2" = down ] || return 0
  router=$(run ip -json link show up master switch | jq --raw-output 'map(.ifname // empty) | min // "host1"')
  run ip route replace "$SERVICE_RANGE" via "$(host_address "${router#host}")"
}

api() {
  run true
  case $1 in
    stop)
      [ ! -e "$state/api-stopped" ] || return 0
      touch "$state/api-stopped"
      nsenter --target "$(first_process)" --pid sh -c "kill -KILL $(cat "$state/api-pid")"
      ;;
    start)
      rm -f "$state/api-stopped"
      wait_for 'the API server' run kubectl get --raw /readyz
      ;;
    *) die 'api needs stop or start.' ;;
  esac
}

usage() {
  local group nanoseconds bytes
  run true
  for group in control $(host_numbers | sed s/^/host/); do
    nanoseconds=$(cat "$state/cgroup/cpuacct/$group/cpuacct.usage")
    bytes=$(sed -n 's/^total_rss //p' "$state/cgroup/memory/$group/memory.stat")
    printf '%s %d.%02d s %d MiB\n' "$group" $((nanoseconds / 10 ** 9)) $((nanoseconds / 10 ** 7 % 100)) $((bytes >> 20))
  done
}

verb=${1:-}
shift || true
case $verb in
  up | run | image | usage | down | be_cluster | be_host) "$verb" "$@" ;;
  api) api "${1:-}" ;;
  cut) set_link "${1:-}" down ;;
  mend) set_link "${1:-}" up ;;
  *)
    sed -n '2,/^set /s/^# \?//p' "$script" >&2
    exit 2
    ;;
esac

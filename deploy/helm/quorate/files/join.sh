#!/bin/sh
# Runs before the node of a pod, and sees to it that the node's volume belongs to the cluster:
#   join.sh prepare      begins or restores the cluster, joins it, or leaves the volume as it is
#   join.sh renew        uses the operator's certificate, which renews it in the last third of its life
#
# The Secret $CLUSTER_SECRET says which cluster there is (`cluster`), and holds the context of an admin (`context.toml`). The first pod
# begins a cluster only if the Secret names none, and the cluster counts once the Secret names it. Each write names the version of the Secret
# that was read, so of two writers one fails. Hence there is one cluster, whichever pods and volumes are lost, until the Secret is deleted.
#
# restore.json has the chart's value `restore`. It is a file, because pods that wait for it must see a change without being replaced.
# A restore begins the cluster from a backup, and the Secret records which one (`restored`). Each pod keeps its earlier data in $data.old.
#
# What fails is tried again. As the shell ignores `set -e` in conditions, each step says itself what its failure means.
set -u
umask 077
# The first process of a container ignores signals that it does not handle, and the pod's grace period is long.
trap 'exit 1' TERM
account=/var/run/secrets/kubernetes.io/serviceaccount
data=${QUORATE_DATA_DIR:-}
context=/tmp/context.toml
ATTEMPTS_MAX=60 # After that the container starts again.

say() { echo "join: $*" >&2; }

api() { # arguments of curl
  printf 'Authorization: Bearer %s' "$(cat "$account/token")" >/tmp/authorization
  curl --silent --show-error --fail --max-time 10 --cacert "$account/ca.crt" --header @/tmp/authorization "$@" \
    "https://kubernetes.default.svc/api/v1/namespaces/$POD_NAMESPACE/secrets/$CLUSTER_SECRET"
}

read_secret() {
  api >/tmp/secret.json &&
    version=$(jq --exit-status --raw-output .metadata.resourceVersion /tmp/secret.json) &&
    cluster=$(jq --raw-output '.data.cluster // "" | @base64d' /tmp/secret.json) &&
    restored=$(jq --raw-output '.data.restored // "" | @base64d' /tmp/secret.json) &&
    jq --join-output '.data["context.toml"] // "" | @base64d' /tmp/secret.json >"$context"
}

write_secret() { # the cluster; the context is in its file, and the restore in $restored
  jq --raw-input --slurp --arg version "$version" --arg cluster "$1" --arg restored "$restored" \
    '{ metadata: { resourceVersion: $version },
      data: { cluster: $cluster | @base64, restored: $restored | @base64, "context.toml": @base64 } }' "$context" |
    api --request PATCH --header 'Content-Type: application/merge-patch+json' --data-binary @- >/tmp/written.json &&
    version=$(jq --exit-status --raw-output .metadata.resourceVersion /tmp/written.json)
}

# Runs quoratectl, and keeps what it has changed in the context: another certificate, other voters.
control() {
  before=$(cat "$context")
  quoratectl --context "$context" --yes --output json "$@" || return
  [ "$before" = "$(cat "$context")" ] || write_secret "$cluster" || say 'the Secret has changed meanwhile: the context in it stays'
}

members() {
  control --timeout 3s members list >/tmp/members.json
}

cluster_of() { # a data directory
  [ ! -e "$1/node.json" ] || jq --raw-output .cluster "$1/node.json"
}

# Sets `restore` to a name for the restore that the values ask for, or to nothing.
read_restore() {
  wish=$(cat /join/restore.json 2>/dev/null)
  restore=$(wished name)
}

wished() { # field
  printf %s "$wish" | jq --raw-output ".$1 // empty"
}

# Whether the values ask for a restore that this volume has not been part of.
is_new_restore() {
  [ -n "$restore" ] && [ "$restore" != "$(cat "$data.restored" 2>/dev/null)" ]
}

# Restores the backup beside the data directory. Without the accepted revision, this only reports what would be lost.
restore_backup() { # further options
  if curl --silent --output /dev/null --max-time 10 "http://$DOMAIN:9400/livez"; then
    say 'a node of the old cluster is running: the restore waits until all have stopped'
    return 1
  fi
  [ -z "$(cluster_of "$data")" ] || set -- "$@" --surviving "$data"
  [ -z "$(wished acceptLossAfter)" ] || set -- "$@" --accept-loss-after "$(wished acceptLossAfter)"
  [ "$(wished quotas)" = continue ] || set -- "$@" "--$(wished quotas)-quotas"
  rm -rf "$data.new" /tmp/operator
  : >"$data.restoring"
  # Its standard output has a join token.
  QUORATE_DATA_DIR=$data.new quorate snapshot restore "$@" -- "$(wished backup)" >/dev/null && return
  say 'nothing is restored yet. To accept a loss, set the value restore.acceptLossAfter. See docs/kubernetes.md'
  # Each attempt reads whole backups, so the next waits for other values, or for five minutes.
  waited=0
  while [ "$wish" = "$(cat /join/restore.json)" ] && [ "$waited" -lt 300 ]; do
    waited=$((waited + 1))
    sleep 1
  done
  return 1
}

# Keeps the data from before a restore, until the value `restore` is cleared.
set_aside() {
  old=$(cluster_of "$data") || return
  [ -n "$old" ] || return 0
  say "moving the data of cluster $old to $data.old"
  busybox mkdir -p "$data.old" && mv "$data" "$data.old/$old-$(busybox date +%s)"
}

# Begins a cluster beside the data directory. Repeated after an interruption, it goes on with the same cluster.
begin() {
  say 'the Secret names no cluster: beginning one'
  operator=$data.new/operator
  if [ -n "${QUORATE_ENCRYPTION_KEY_FILE:-}" ]; then
    # The admin's key must not reach an encrypted volume. If it was lost with an earlier pod, that pod's cluster is of no use.
    operator=/tmp/operator
    [ -e "$operator/context.toml" ] || rm -rf "$data.new"
    set -- --context-dir "$operator"
  fi
  if [ -n "$restore" ]; then
    restore_backup "$@" || return
  else
    # An interrupted restore must not become the new cluster.
    [ ! -e "$data.restoring" ] || rm -rf "$data.new" "$data.restoring"
    QUORATE_DATA_DIR=$data.new quorate init "$@" >/dev/null || return
  fi
  restored=$restore
  {
    sed -n '/^\(cluster\|operator\|voters\) = /p' "$operator/context.toml"
    printf 'endpoints = %s\n' "$(jq --null-input --compact-output --arg voters "$VOTERS" '$voters | split(",")')"
    printf 'ca_pem = """\n%s"""\n' "$(cat "$operator/ca.pem")"
    printf 'certificate_pem = """\n%s"""\n' "$(cat "$operator/operator.pem")"
    printf 'key_pem = """\n%s"""\n' "$(cat "$operator/operator.key")"
  } >"$context" && write_secret "$(cluster_of "$data.new")"
}

# Joins the cluster once no other node has this pod's name.
join() {
  if ! members; then
    # Perhaps all voters that the context knew have been replaced.
    control --timeout 3s cluster trust >/dev/null && members || return
  fi
  case $(jq --raw-output --arg name "$QUORATE_NAME" '.[] | select(.name == $name) | .standing' /tmp/members.json) in
    '') ;;
    leaving) return 1 ;;
    *)
      say "the volume of $QUORATE_NAME is new: removing the node that it was"
      control members remove "$QUORATE_NAME" >/dev/null
      return 1
      ;;
  esac
  # The last pods never vote, so that they can go without being missed.
  control cluster join-token $([ "${QUORATE_NAME##*-}" -lt "$ELIGIBLE" ] || echo --learner) >/tmp/token.json || return
  QUORATE_JOIN_TOKEN=$(jq --raw-output .token /tmp/token.json) QUORATE_JOIN_PEER=$VOTERS quorate join
}

# Whether the volume is that of a member: then it stays as it is.
is_member() {
  mine=$(cluster_of "$data") || exit 1
  [ -n "$mine" ] || return
  if ! read_secret; then
    ! is_new_restore || return
    say "the Secret $CLUSTER_SECRET cannot be read: going on with the volume as it is"
    return 0
  elif is_new_restore && [ "$mine" != "$cluster" ] && { [ -z "$cluster" ] || [ "$restored" = "$restore" ]; }; then
    return 1
  elif [ -z "$cluster" ]; then
    [ -z "$restore" ] || say "this volume is already from the restore of $restore: delete the claims to repeat it"
    say "the Secret $CLUSTER_SECRET names no cluster: writing down that of this volume"
    restored=$restore
    write_secret "$mine" || exit 1
    return 0
  elif [ "$mine" != "$cluster" ]; then
    say "this volume belongs to cluster $mine, and the Secret $CLUSTER_SECRET names $cluster: delete the one that is wrong"
    exit 1
  fi
  # If no voter answers, perhaps all pods are starting.
  members 2>/dev/null || return 0
  number=$(jq .node "$data/node.json")
  [ "$(jq --argjson number "$number" 'any(.id == $number and .standing != "leaving")' /tmp/members.json)" = false ] || return 0
  say "the cluster has removed node $number, whose data are worth nothing now"
  rm -rf "$data"
  return 1
}

prepare() {
  attempt=0 restored=''
  until read_restore; is_member || { read_secret && enter; }; do
    # A restore waits for an operator.
    [ -n "$restore" ] || attempt=$((attempt + 1))
    [ "$attempt" -lt "$ATTEMPTS_MAX" ] || exit 1
    sleep 1
  done
  if [ -z "$restore" ]; then
    rm -rf "$data.old" "$data.restored"
  elif [ "$restored" = "$restore" ]; then
    printf %s "$restore" >"$data.restored"
  elif is_new_restore; then
    say "the value restore has no effect while the Secret $CLUSTER_SECRET names a cluster. See docs/kubernetes.md"
  fi
}

# Makes the volume that of a member. It is empty, or has data from before a restore.
enter() {
  if [ -z "$cluster" ] && [ "${QUORATE_NAME##*-}" = 0 ]; then
    begin && read_secret || return
  fi
  if [ -z "$cluster" ]; then
    say 'waiting for the first pod to begin the cluster'
    return 1
  fi
  if [ -n "$(cluster_of "$data")" ]; then
    is_new_restore && [ "$restored" = "$restore" ] && [ "$(cluster_of "$data")" != "$cluster" ] && set_aside || return
  fi
  if [ "$(cluster_of "$data.new")" = "$cluster" ]; then
    rm -rf "$data.new/operator" /tmp/operator "$data.restoring" && mv "$data.new" "$data"
    return
  fi
  rm -rf "$data.new"
  join && return
  say "waiting for the voters of cluster $cluster. If their volumes are lost, see docs/kubernetes.md"
  return 1
}

case $1 in
  prepare) prepare ;;
  renew) read_secret && control cluster status ;;
esac

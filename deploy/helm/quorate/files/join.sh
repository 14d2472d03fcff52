#!/bin/sh
# Runs before the node of a pod, and sees to it that the node's volume belongs to the cluster:
#   join.sh prepare      begins the cluster, joins it, or leaves the volume as it is
#   join.sh renew        uses the operator's certificate, which renews it in the last third of its life
#
# The Secret $CLUSTER_SECRET says which cluster there is (`cluster`), and holds the context of an admin (`context.toml`). The first pod
# begins a cluster only if the Secret names none, and the cluster counts once the Secret names it. Each write names the version of the Secret
# that was read, so of two writers one fails. Hence there is one cluster, whichever pods and volumes are lost, until the Secret is deleted.
#
# What fails is tried again. As the shell ignores `set -e` in conditions, each step says itself what its failure means.
set -u
umask 077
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
    jq --join-output '.data["context.toml"] // "" | @base64d' /tmp/secret.json >"$context"
}

write_secret() { # the cluster; the context is in its file
  jq --raw-input --slurp --arg version "$version" --arg cluster "$1" \
    '{ metadata: { resourceVersion: $version }, data: { cluster: $cluster | @base64, "context.toml": @base64 } }' "$context" |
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

# Begins a cluster beside the data directory. Repeated after an interruption, it goes on with the same cluster.
begin() {
  say 'the Secret names no cluster: beginning one'
  QUORATE_DATA_DIR=$data.new quorate init >/dev/null || return
  {
    sed -n '/^\(cluster\|operator\|voters\) = /p' "$data.new/operator/context.toml"
    printf 'endpoints = %s\n' "$(jq --null-input --compact-output --arg voters "$VOTERS" '$voters | split(",")')"
    printf 'ca_pem = """\n%s"""\n' "$(cat "$data.new/operator/ca.pem")"
    printf 'certificate_pem = """\n%s"""\n' "$(cat "$data.new/operator/operator.pem")"
    printf 'key_pem = """\n%s"""\n' "$(cat "$data.new/operator/operator.key")"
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
    say "the Secret $CLUSTER_SECRET cannot be read: going on with the volume as it is"
    return 0
  elif [ -z "$cluster" ]; then
    say "the Secret $CLUSTER_SECRET names no cluster: writing down that of this volume"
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
  if is_member; then return; fi
  attempt=0
  until read_secret && enter; do
    attempt=$((attempt + 1))
    [ "$attempt" -lt "$ATTEMPTS_MAX" ] || exit 1
    sleep 1
  done
}

# Makes the empty volume that of a member.
enter() {
  if [ -z "$cluster" ] && [ "${QUORATE_NAME##*-}" = 0 ]; then
    begin && read_secret || return
  fi
  if [ -z "$cluster" ]; then
    say 'waiting for the first pod to begin the cluster'
    return 1
  fi
  if [ "$(cluster_of "$data.new")" = "$cluster" ]; then
    rm -rf "$data.new/operator" && mv "$data.new" "$data"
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

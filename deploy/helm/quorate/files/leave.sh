#!/bin/sh
# The container `leave`: asks the Kubernetes API why its pod terminates.
#
# If the whole release stops, it tells hold.sh not to wait for a majority. If the StatefulSet has become smaller, it removes
# the node from the cluster, where it would count as down. Kubernetes signals this container after the node has stopped.
#
# The pod's spec embeds this file, so a rollback of the chart cannot take it from a pod.
set -u
umask 077
account=/var/run/secrets/kubernetes.io/serviceaccount
# After that, only `learner_expiry` or an operator removes the node.
ATTEMPTS_MAX=10
# An API server that is in trouble can reject a valid token.
REJECTIONS_MAX=3

set_path=apis/apps/v1/namespaces/$POD_NAMESPACE/statefulsets/${POD_NAME%-*}
secret_path=api/v1/namespaces/$POD_NAMESPACE/secrets/$CLUSTER_SECRET

# Sets `status`, and puts the response into /tmp/response.
api() { # path
  printf 'Authorization: Bearer %s' "$(cat "$account/token")" >/tmp/authorization
  status=$(curl --silent --show-error --retry 2 --max-time 5 --cacert "$account/ca.crt" --header @/tmp/authorization \
    --output /tmp/response --write-out '%{http_code}' "https://kubernetes.default.svc/$1") && [ "$status" = 200 ]
}

says() { jq --exit-status "$@" /tmp/response >/dev/null; }

dismiss() { echo "$1" >/hold/dismissed; }

check_release() {
  if api "$set_path"; then
    ! says '.spec.replicas == 0 or .metadata.deletionTimestamp' || dismiss 'all pods are stopping'
  elif [ "$status" = 404 ]; then
    dismiss 'the StatefulSet is deleted'
  fi
  if api "api/v1/namespaces/$POD_NAMESPACE" && says .metadata.deletionTimestamp; then dismiss 'the namespace is deleted'; fi
  # Every version of the chart grants this, until the release is uninstalled. The token also ends with the pod's object.
  # That is the only sign of `kubectl delete --force`, because the kubelet does not interrupt a hook.
  api "$secret_path"
  case $status in
    401 | 403) rejections=$((rejections + 1)) ;;
    *) rejections=0 ;;
  esac
  [ "$rejections" -lt "$REJECTIONS_MAX" ] || dismiss 'the pod or the release is deleted'
}

# With fewer pods than voters and spares, as with none, the cluster is only stopped and needs its members again.
is_scaled_away() {
  # shellcheck disable=SC2016
  api "$set_path" && says --argjson ordinal "${POD_NAME##*-}" '.spec | .replicas <= $ordinal and
    .replicas >= first(.template.spec.initContainers[].env[]? | select(.name == "ELIGIBLE").value | tonumber)'
}

control() { quoratectl --context /tmp/context.toml --yes --output json "$@"; }

remove() {
  api "$secret_path" && jq --join-output '.data["context.toml"] | @base64d' /tmp/response >/tmp/context.toml || return
  # The voters that the context knows may be gone.
  control members list >/tmp/members.json || { control cluster trust && control members list >/tmp/members.json; } || return
  [ "$(jq --arg name "$POD_NAME" 'any(.name == $name and .standing != "leaving")' /tmp/members.json)" = false ] ||
    control members remove "$POD_NAME"
}

leave() {
  is_scaled_away || return 0
  attempt=1
  until remove; do
    [ "$attempt" -lt "$ATTEMPTS_MAX" ] || return
    attempt=$((attempt + 1))
    sleep 2
  done
}

trap 'leave; exit' TERM
rejections=0
while true; do
  sleep 2 &
  wait $!
  if read -r state 2>/dev/null </hold/www/state && [ "$state" != released ]; then check_release; fi
done

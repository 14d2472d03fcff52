#!/bin/sh
# Runs beside the controller, and keeps a working context for it in $QUORATE_CONTEXT: at first, after a restore or a new
# installation, and after the certificate has expired. It issues one as the admin of the Secret $CLUSTER_SECRET.
# The Secret is read from the API server, because a mounted one may be a minute old.
set -u
umask 077
trap 'exit 0' TERM INT
account=/var/run/secrets/kubernetes.io/serviceaccount

read_admin() {
  printf 'Authorization: Bearer %s' "$(cat "$account/token")" >/tmp/authorization
  curl --silent --show-error --fail --max-time 10 --cacert "$account/ca.crt" --header @/tmp/authorization \
    "https://kubernetes.default.svc/api/v1/namespaces/$POD_NAMESPACE/secrets/$CLUSTER_SECRET" >/tmp/secret.json || return
  # Read-only, so that quoratectl does not renew the admin's certificate in this copy.
  (umask 277 && jq --join-output '.data["context.toml"] // "" | @base64d' /tmp/secret.json >/tmp/admin.toml)
  [ -s /tmp/admin.toml ] || { echo 'credentials: waiting for the first pod to begin the cluster' >&2 && return 1; }
}

admin() {
  quoratectl --context /tmp/admin.toml --timeout 10s --output json "$@"
}

issue() {
  admin operators list >/tmp/operators.json || return
  if jq --exit-status --arg name "$OPERATOR" 'any(.name == $name)' /tmp/operators.json >/dev/null; then
    set -- reissue "$OPERATOR"
  else
    set -- create "$OPERATOR" --role operator
  fi
  # The key is needed even if a node has not confirmed the write in time.
  admin operators "$@" --out "$QUORATE_CONTEXT.new" >/dev/null
  [ -s "$QUORATE_CONTEXT.new" ] && mv "$QUORATE_CONTEXT.new" "$QUORATE_CONTEXT" &&
    echo "credentials: issued a certificate to the operator $OPERATOR" >&2
}

while :; do
  pause=10
  if [ ! -e "$QUORATE_CONTEXT" ] || ! quoratectl --timeout 10s cluster settings get >/dev/null; then
    read_admin && issue || pause=2
    rm -f /tmp/admin.toml /tmp/secret.json
  fi
  sleep "$pause" &
  wait
done

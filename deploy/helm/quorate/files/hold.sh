#!/bin/sh
# The container `hold`: keeps a terminating pod's node running until the other voters are a majority without it.
#
# A StatefulSet replaces its highest outdated pod even while a lower one is down, and ignores disruption budgets. So the
# node's preStop hook requests /cgi-bin/release from this container, which responds once the node may stop.
# /state tells the other pods what this one is doing: nothing, `waiting`, `leaving` or `released`.
#
# This container listens on the network, so it has no credentials. What only the Kubernetes API knows, leave.sh tells it
# in /tmp/dismissed. The pod's spec embeds this file, so a rollback of the chart cannot take it from a pod.
set -u
# A node that has not been ready for this long is not part of a majority.
UNREADY_SECONDS_MAX=30

say() { echo "hold: $*" >&2; }
now() { busybox date +%s; }
fetch() { curl --silent --fail --max-time 3 "http://$1"; }
publish() { echo "$1" >/tmp/new && mv /tmp/new /tmp/www/state; }

serve() {
  busybox mkdir -p /tmp/www/cgi-bin
  : >/tmp/www/state
  # The hook also runs after a failed liveness probe. The pod is not terminating then, and the state stays empty.
  cat >/tmp/www/cgi-bin/release <<'END'
#!/bin/sh
seconds=0
while read -r state </tmp/www/state || [ "$seconds" -lt 20 ]; do
  [ "$state" != released ] || break
  seconds=$((seconds + 1))
  sleep 1
done
printf 'Content-Type: text/plain\r\n\r\nreleased\n'
END
  busybox chmod +x /tmp/www/cgi-bin/release
  busybox httpd -p 9401 -h /tmp/www
}

# Asks the other voters. Those that are not sure to stay are named in `missing`.
count_voters() { # names
  voters=0 staying=0 missing=''
  for name; do
    voters=$((voters + 1))
    [ "$name" != "$POD_NAME" ] || continue
    # In this order, because `hold` outlives its node. A pod of an earlier chart has no state.
    state=$(fetch "$name.$DOMAIN:9401/state")
    case $state:$(fetch "$name.$DOMAIN:9400/status" | jq '.ready and .raft.voter') in
      :true | waiting:true) staying=$((staying + 1)) ;;
      *) missing="$missing $name" ;;
    esac
  done
}

# Whether the node may stop now. If so, `reason` says why.
may_stop() {
  ! read -r reason 2>/dev/null </tmp/dismissed || return 0
  fetch localhost:9400/status >/tmp/status
  [ "$(jq .ready /tmp/status)" != true ] || ready_at=$(now)
  reason='this node does not vote'
  [ "$(jq .raft.voter /tmp/status)" != false ] || return 0
  reason='this node has no majority to keep'
  [ $(($(now) - ready_at)) -lt "$UNREADY_SECONDS_MAX" ] || return 0
  reason='the grace period is ending'
  [ $(($(now) - since)) -lt "$HOLD_SECONDS" ] || return 0
  # Nodes before 0.14.0 do not name the voters.
  names=$(jq --raw-output '.raft.voters // empty | join(" ")' /tmp/status)
  last_names=${names:-$last_names}
  # shellcheck disable=SC2086
  count_voters $last_names
  reason='this node is the only voter'
  [ "$voters" != 1 ] || return 0
  reason='the other voters are a majority'
  [ $((staying * 2)) -gt "$voters" ]
}

hold() {
  publish waiting
  # Load balancers stop sending to this host meanwhile.
  sleep "$BALANCER_SECONDS"
  since=$(now)
  ready_at=$since last_names=$FIRST_VOTERS reported=''
  while true; do
    # Two pods may each count on the other. Both look again after `leaving`, so at least one of them sees the other's.
    if may_stop && publish leaving && may_stop; then break; fi
    publish waiting
    [ "$missing" = "$reported" ] || say "waiting for$missing: the majority needs this node. See docs/kubernetes.md"
    reported=$missing
    # Different pauses keep two pods from yielding to each other again.
    sleep $((1 + ${POD_NAME##*-} % 3))
  done
  say "stopping: $reason"
  publish released
  while sleep 2 && fetch localhost:9400/livez >/dev/null; do :; done
}

trap 'hold; exit' TERM
serve || exit
while true; do
  sleep 86400 &
  wait $!
done

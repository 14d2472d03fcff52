#!/usr/bin/env bash
# Runs the conformance suite of Gateway API, unchanged, against the chart on a new cluster of cluster.sh.
#
#   conformance.sh PROGRAMS [FLAG...]
#
# PROGRAMS holds quorate, quoratectl and quorate-controller. The flags go to the suite, such as --run-test=HTTPRouteCORS.
# Without any, it tests the core and each feature that the GatewayClass claims. With KEEP set, the cluster stays.
# Needs Go, and what cluster.sh needs.
set -euo pipefail

VERSION=v1.7.1
STANDARD=sigs.k8s.io/gateway-api
# A documentation range, which only this cluster's kube-proxy serves.
ALLOWED_NETWORK=192.0.2.0/24

programs=$(realpath "${1:?name the folder with the programs}")
shift
cd "$(dirname "$0")/../.."
cache=${TMPDIR:-/tmp}/quorate-conformance-$VERSION
log=$cache/suite.log
export KUBERNETES_HOSTS=1
mkdir -p "$cache"

inside() { tests/kubernetes/cluster.sh run "$@"; }
module_folder() { go -C "$cache" mod download -json "$1@$VERSION" | jq --exit-status --raw-output .Dir; }

# The suite's go.mod points at the standard by a relative path, which a downloaded module lacks. It also names the
# version of the module with the backend.
build_suite() {
  local options=(-modfile "$cache/suite.mod" -mod=mod)
  cat "$suite/go.mod" >"$cache/suite.mod"
  cat "$suite/go.sum" >"$cache/suite.sum"
  go mod edit -replace "$STANDARD=$STANDARD@$VERSION" "$cache/suite.mod"
  export CGO_ENABLED=0
  go -C "$suite" build "${options[@]}" -o "$cache/echo-basic" "$STANDARD-conformance-images/echo-basic"
  go -C "$suite" test "${options[@]}" -vet=off -c -o "$cache/suite"
}

# Of the suite's images, the HTTP and gRPC tests need only its backend to do anything.
push_images() {
  local name tag
  grep --recursive --no-filename --only-matching --perl-regexp 'image: [^/]+/\K\S+' "$suite/base" "$suite/tests" | sort -u |
    while read -r name; do
      if [[ $name = */echo-basic:* ]]; then
        START=echo-basic tests/kubernetes/cluster.sh image "$name" "$cache/echo-basic"
      else
        START='sleep inf' tests/kubernetes/cluster.sh image "$name"
      fi
    done
  COMPRESSION=1 inside deploy/image/build.sh "$programs" "$build"
  jq --raw-output '.manifests[].annotations[]' "$build/index.json" | while read -r tag; do
    inside skopeo copy --quiet "oci:$build:$tag" "docker://registry.example.com/quorate:$tag"
  done
}

install_chart() {
  inside kubectl apply --server-side --filename "$(module_folder "$STANDARD")/config/crd/standard"
  inside kubectl wait crd --all --for condition=Established --timeout 5m
  inside deploy/helm/build.sh "$programs" "$build"
  inside helm install quorate "$build"/*.tgz --namespace gateway --create-namespace --wait --timeout 10m --values - <<END
image: { repository: registry.example.com/quorate }
resources: { requests: { cpu: 100m } }
spread: { hosts: ScheduleAnyway }
controller: { enabled: true, service: { type: ClusterIP, allowedAddresses: [$ALLOWED_NETWORK] } }
END
  # The suite does not wait for the claimed features.
  inside kubectl wait gatewayclass/quorate --for condition=Accepted --timeout 5m
}

count() { grep --count "^    --- $1: TestConformance/" "$log" || true; }

suite=$(module_folder "$STANDARD/conformance")
[[ -x $cache/suite && -x $cache/echo-basic ]] || (build_suite)
tests/kubernetes/cluster.sh down
[ -n "${KEEP:-}" ] || trap 'tests/kubernetes/cluster.sh down' EXIT
tests/kubernetes/cluster.sh up
build=$(inside printenv KUBERNETES_INSIDE)/state/build
push_images
install_chart >/dev/null

# Some tests wait for all Gateways, including the invalid ones of tests that have not had their turn. So all run at once.
status=0
inside "$cache/suite" -test.run '^TestConformance$' -test.v -test.parallel 64 -test.timeout 30m --gateway-class=quorate \
  --usable-address="${ALLOWED_NETWORK%0/*}7" --unusable-address=198.51.100.7 --cleanup-base-resources=false "$@" >"$log" 2>&1 || status=$?

grep '^    --- FAIL: ' "$log" || true
echo "$(count PASS) passed, $(count FAIL) failed, $(count SKIP) of other features skipped. The log is $log."
((status == 0 && $(count FAIL) == 0 && $(count PASS) > 0))

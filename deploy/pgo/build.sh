#!/bin/bash
# Builds both programs in the `dist` profile, with profile-guided optimisation (PGO), and the Kubernetes controller:
#   deploy/pgo/build.sh target/dist        # the folder in which to put the programs
# It builds `quorate` with counters, runs the benchmarks and train.mjs on it, and builds it again with their counts.
# Needs two cores, what the benchmarks need (docs/building.md), and `rustup component add llvm-tools`.
# Without rustup, set LLVM_PROFDATA to the llvm-profdata of the LLVM version that `rustc -vV` prints.
# Further arguments are a command that runs the cargo of the benchmarks: `.ci/warm` reuses the build of the tests.
set -euo pipefail
mkdir -p "${1:?name the folder in which to put the programs, such as target/dist}"
programs=$(realpath "$1")
cd "$(dirname "$0")/../.."
host=$(rustc --print host-tuple)
profdata=${LLVM_PROFDATA:-$(rustc --print sysroot)/lib/rustlib/$host/bin/llvm-profdata}
command -v "$profdata" >/dev/null || { echo "$profdata is missing: run \`rustup component add llvm-tools\`, or set LLVM_PROFDATA" >&2; exit 1; }
# The format of the counts changes with LLVM. A wrong version would fail only after the first build and the training.
llvm=$(rustc -vV | sed -n 's/^LLVM version: \([0-9]*\).*/\1/p')
[[ $("$profdata" --version 2>&1) = *"version $llvm."* ]] || { echo "$profdata is not of LLVM $llvm, which rustc uses: set LLVM_PROFDATA to one that is" >&2; exit 1; }
node=${QUORATE_TEST_TOOLS:-${CARGO_HOME:-$HOME/.cargo}/quorate-tools}/bin/node
[[ -x $node && -d tests/identity_provider/node_modules ]] || { echo 'Node.js or the identity provider is missing: run tests/prerequisites/install.sh' >&2; exit 1; }
[ -d /usr/share/modsecurity-crs/rules ] || { echo 'the firewall rules are missing: run `apt-get install modsecurity-crs`' >&2; exit 1; }
target=$(realpath --canonicalize-missing "${CARGO_TARGET_DIR:-target}")
# Kept afterwards, so that a step that fails does not take the counts with it.
work=$target/pgo/training
rm -rf "$work"
mkdir -p "$work"

# With `--target`, the flags do not reach build scripts and macros.
# Both builds select both packages: the selection decides the names of symbols, by which counts are matched.
built=$target/pgo/$host/dist
build() {
  RUSTFLAGS="${RUSTFLAGS:+$RUSTFLAGS }$1" cargo build --locked --profile dist --target "$host" --target-dir "$target/pgo" \
    -p quorate -p quoratectl "${@:2}"
}

# The programs that make the load are built as for docs/performance.md: only their own crate is optimised.
clients=(--locked --profile test --config profile.test.package.tests.opt-level=2 --workspace)
within=("${@:2}")
train() {
  QUORATE_BIN_DIR=$work LLVM_PROFILE_FILE=$work/counts/$1/%m.profraw "${within[@]}" cargo bench "${clients[@]}" --bench "$1" -- "${@:2}"
}

RUSTC_WRAPPER=$PWD/deploy/pgo/rustc build -Cprofile-generate --bin quorate
install "$built/quorate" "$work/"
# shellcheck disable=SC2016 # The inner shell may have another build folder.
"${within[@]}" sh -c 'cargo build "$@" && install "${CARGO_TARGET_DIR:-target}/debug/quoratectl" "$0"' "$work/" \
  "${clients[@]}" --bin quoratectl --bench peers

# Code that no benchmark reaches is optimised for size, so a feature whose speed matters needs a benchmark here.
# The rows of `peers` cover HTTP/1.1, small HTTP/2 requests and unary gRPC calls. train.mjs adds the other shapes.
train peers --peers quorate --rounds 1 --seconds 3
LLVM_PROFILE_FILE=$work/counts/shapes/%m.profraw "$node" deploy/pgo/train.mjs "$work" 3
QUORATE_BENCH_ROUNDS=1000 train limits settle fence
QUORATE_BENCH_ROUNDS=30 train credentials
QUORATE_BENCH_ROUNDS=100 train content
QUORATE_BENCH_ROUNDS=100 train decisions
train admin_writes

# Metered calls get more weight: their benchmark sends few requests, and their code would be placed off the main path.
"$profdata" merge --output "$work/quorate.profdata" "$work/counts" --weighted-input="15,$work/counts/limits"
# Cargo rebuilds when the name of the profile changes, so the name depends on the contents.
profile=$work/$(sha256sum < "$work/quorate.profdata" | cut -c 1-16).profdata
mv "$work/quorate.profdata" "$profile"
build "-Cprofile-use=$profile"
install "$built/quorate" "$built/quoratectl" "$programs/"

# In a build of its own, so that the features of its dependencies do not reach the other programs. It serves no request.
cargo build --locked --release --target "$host" --target-dir "$target/pgo" -p quorate-controller
install "$target/pgo/$host/release/quorate-controller" "$programs/"

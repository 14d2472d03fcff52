#!/bin/bash
# Builds both programs in the `dist` profile, `quorate` with profile-guided optimisation (PGO):
#   deploy/pgo/build.sh target/dist        # the folder in which to put the programs
# It builds `quorate` with counters, runs the benchmarks and train.mjs on it, and builds it again with their counts.
# Needs `rustup component add llvm-tools`, two cores, and what the benchmarks need (docs/install.md).
set -euo pipefail
mkdir -p "${1:?name the folder in which to put the programs, such as target/dist}"
programs=$(realpath "$1")
cd "$(dirname "$0")/../.."
host=$(rustc --print host-tuple)
# The format of the counts changes with LLVM, so only the toolchain's own program is sure to read them.
profdata=$(rustc --print sysroot)/lib/rustlib/$host/bin/llvm-profdata
[ -x "$profdata" ] || { echo 'llvm-profdata is missing: run `rustup component add llvm-tools`' >&2; exit 1; }
[ -d tests/identity_provider/node_modules ] || { echo 'the identity provider is missing: run `npm ci --prefix tests/identity_provider --ignore-scripts`' >&2; exit 1; }
[ -d /usr/share/modsecurity-crs/rules ] || { echo 'the firewall rules are missing: run `apt-get install modsecurity-crs`' >&2; exit 1; }
target=$(realpath --canonicalize-missing "${CARGO_TARGET_DIR:-target}")
# Kept afterwards, so that a step that fails does not take the counts with it.
work=$target/pgo/training
rm -rf "$work"
mkdir -p "$work"

# With `--target`, the flags do not reach build scripts and macros.
build() {
  RUSTFLAGS="${RUSTFLAGS:+$RUSTFLAGS }$1" cargo build --locked --profile dist --target "$host" --target-dir "$target/pgo" -p quorate
  install "$target/pgo/$host/dist/quorate" "$2/quorate"
}

# The programs that make the load need no optimisation.
train() {
  QUORATE_BIN_DIR=$work LLVM_PROFILE_FILE=$work/counts/$1/%m.profraw cargo bench --locked --profile test --workspace --bench "$1" -- "${@:2}"
}

build -Cprofile-generate "$work"
cargo build --locked --profile test --workspace --bins --tests
install "$target/debug/quoratectl" "$work/"

# Code that no benchmark reaches is optimised for size, so a feature whose speed matters needs a benchmark here.
# The rows of `peers` cover HTTP/1.1, small HTTP/2 requests and unary gRPC calls. train.mjs adds the other shapes.
train peers --peers quorate --rounds 1 --seconds 3
LLVM_PROFILE_FILE=$work/counts/shapes/%m.profraw node deploy/pgo/train.mjs "$work" 3
QUORATE_BENCH_ROUNDS=1000 train limits settle fence
QUORATE_BENCH_ROUNDS=30 train credentials
QUORATE_BENCH_ROUNDS=100 train content
train admin_writes

# Metered calls get more weight: their benchmark sends few requests, and their code would be placed off the main path.
"$profdata" merge --output "$work/quorate.profdata" "$work/counts" --weighted-input="15,$work/counts/limits"
# Cargo rebuilds when the name of the profile changes, so the name depends on the contents.
profile=$work/$(sha256sum < "$work/quorate.profdata" | cut -c 1-16).profdata
mv "$work/quorate.profdata" "$profile"
build "-Cprofile-use=$profile" "$programs"

# `quoratectl` serves no traffic, so it needs no profile.
cargo build --locked --profile dist --target-dir "$target" -p quoratectl
[ "$target/dist" -ef "$programs" ] || install "$target/dist/quoratectl" "$programs/"

# The steps that .ci/run, .ci/quick and .ci/slow share. They run in the copy that .ci/warm makes.
# shellcheck shell=bash
tools=${QUORATE_TEST_TOOLS:-${CARGO_HOME:-$HOME/.cargo}/quorate-tools}/bin
timings=()

# The busy seconds of all cores. A shell's own figure would lack the servers that tests kill.
cpu_seconds() { awk '$1 == "cpu" { print int(($2 + $3 + $4 + $7 + $8) / 100) }' /proc/stat; }

# Ends the current step, and begins the one with this name.
step() {
  if [ -n "${current:-}" ]; then
    timings+=("$(printf '%6d %6d  %s' $((SECONDS - began)) $(($(cpu_seconds) - began_cpu)) "$current")")
  fi
  current=$1 began=$SECONDS began_cpu=$(cpu_seconds)
  [ -z "$current" ] || printf '\n== %s (%s s)\n' "$current" "$SECONDS"
}

# A run has passed only if its last step has ended. After a signal, `$?` would be 0 here.
summary() {
  local last=$current
  step ''
  printf '%s\n' '' 'wall s  CPU s  step' "${timings[@]}"
  if [ -z "$last" ]; then echo "Passed in $SECONDS s."; else echo "FAILED after $SECONDS s, in the step '$last'."; fi
}
trap summary EXIT

prepare() {
  step 'tools and crates'
  tests/prerequisites/install.sh
  # A registry's mirrors can lag behind each other for a new version.
  for attempt in $(seq 30); do
    cargo fetch --locked && break
    [ "$attempt" -lt 30 ] || exit 1
    sleep 5
  done
}

# This step and the next select the whole workspace. A smaller selection of packages would give the dependencies other
# features, and compile them again.
lint() {
  step 'format'
  cargo fmt --all --check

  step 'clippy'
  cargo clippy --workspace --all-targets -- -D warnings
}

# Builds the programs and the tests, and sets the environment in which tests run.
build() {
  step 'build'
  cargo build --profile test --workspace --bins --tests

  # Only this program: the other pinned ones must not hide the system's.
  mkdir -p "$CARGO_TARGET_DIR/runner"
  ln -sf "$tools/cargo-nextest" "$CARGO_TARGET_DIR/runner"
  export PATH=$CARGO_TARGET_DIR/runner:$PATH QUORATE_BIN_DIR=$CARGO_TARGET_DIR/debug QUORATE_TESTS_REQUIRE_ALL=1
  export PROPTEST_RNG_SEED=${PROPTEST_RNG_SEED:-1} INSTA_UPDATE=no
}

#!/usr/bin/env bash
# Installs what the tests and .ci/run need and this Debian machine lacks:
#   tests/prerequisites/install.sh
# Needs Python 3.15, micromamba, and root or sudo for apt-get. Tools with a pinned version go into $QUORATE_TEST_TOOLS (default:
# quorate-tools in cargo's home), where the tests find them without any change to PATH.
set -euo pipefail
tools=$(realpath --canonicalize-missing "${QUORATE_TEST_TOOLS:-${CARGO_HOME:-$HOME/.cargo}/quorate-tools}")
cd "$(dirname "$0")"

# Prints "NAME PACKAGE..." for each row of one source.
rows() { awk -v source="$1" '$1 == source { $1 = ""; print }' tools.txt; }
packages() { rows "$1" | awk '{ for (field = 2; field <= NF; field++) print $field }' | sort -u; }

missing=()
while read -ra row; do
  [ -e "${row[0]}" ] || PATH=$PATH:/usr/sbin:/sbin command -v "${row[0]}" >/dev/null || missing+=("${row[@]:1}")
done < <(rows debian)
if [ ${#missing[@]} != 0 ]; then
  as_root=()
  [ "$(id -u)" = 0 ] || as_root=(sudo)
  "${as_root[@]}" apt-get update -qq
  "${as_root[@]}" env DEBIAN_FRONTEND=noninteractive \
    apt-get install -y -qq --no-install-recommends "${missing[@]}" >/dev/null
fi

# Each list is recorded after its installation, so an interrupted or outdated one is repeated.
python_packages() { python3 --version; packages pypi; packages wheel; }
if ! cmp --silent <(python_packages) "$tools/pypi.txt" || [ ! -x "$tools/bin/python3" ]; then
  python3 -c 'import sys; sys.exit(sys.version_info < (3, 15))' || {
    echo "python3 must be Python 3.15 or later, but is $(python3 --version)" >&2
    exit 1
  }
  rm -rf "$tools"/bin/python* "$tools/wheels"
  python3 -m venv "$tools"
  pip=("$tools/bin/pip" install --quiet --disable-pip-version-check)
  packages pypi | xargs "${pip[@]}"
  packages wheel | xargs "${pip[@]}" --no-deps --only-binary :all: --python-version 3.11 --target "$tools/wheels"
  # Its package declares no command.
  ln -sf ../wheels/rotel/rotel-agent "$tools/bin"
  python_packages >"$tools/pypi.txt"
fi

if ! cmp --silent <(packages conda) "$tools/conda.txt"; then
  command -v micromamba >/dev/null || {
    echo 'micromamba is required for the tools from conda-forge: see https://mamba.readthedocs.io' >&2
    exit 1
  }
  rm -rf "$tools/conda" "$tools/conda.txt"
  packages conda | xargs micromamba create --yes --quiet --prefix "$tools/conda" --channel conda-forge >/dev/null
  # Only the listed programs: their dependencies must not hide the system's.
  rows conda | while read -r program _; do ln -sf "../conda/bin/$program" "$tools/bin"; done
  packages conda >"$tools/conda.txt"
fi

for driver in ../identity_provider ../browser ../mcp ../../.ci; do
  if ! cmp --silent <(cat "$driver"/package{,-lock}.json) "$driver/node_modules/.installed"; then
    PATH=$tools/bin:$PATH npm ci --prefix "$driver" --ignore-scripts --no-audit --no-fund --loglevel=error
    cat "$driver"/package{,-lock}.json >"$driver/node_modules/.installed"
  fi
done

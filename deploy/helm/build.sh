#!/bin/bash
# Packages the Helm chart with the version of the programs, so that it names the images of deploy/image/build.sh:
#   deploy/helm/build.sh target/dist .        # the folder with both programs, and where to put quorate-VERSION.tgz
# Needs helm. VERSION may be set in the environment.
set -euo pipefail
version=${VERSION:-$("$1/quorate" --version | cut -d ' ' -f 2)}
helm package "$(dirname "$0")/quorate" --version "$version" --app-version "$version" --destination "$2"

# Runs the whole check, and builds the package, the images and the chart. It publishes nothing.
name: CI

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

defaults:
  run:
    shell: bash

jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      # The check needs 20 GiB, and a runner promises 14 GB. These toolchains of its image are not used.
      - name: Free disk space
        run: |
          sudo rm -rf /usr/local/lib/android /usr/share/dotnet /usr/local/.ghcup /usr/share/swift /opt/hostedtoolcache/CodeQL
          df --human-readable /
      - uses: actions/checkout@v7
        with:
          # .ci/lint-scripts compares with an old commit.
          fetch-depth: 0
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-binary-path: ${{ runner.temp }}/bin/micromamba
          init-shell: none
      # The tests need Debian's packages, and root for namespaces, mounts and loop devices.
      - name: Run .ci/run on Debian 12
        run: |
          docker run --rm --init --privileged --volume /tmp --volume "$PWD:/source:ro" \
            --volume "$RUNNER_TEMP/bin/micromamba:/usr/local/bin/micromamba:ro" rust:1.100-bookworm bash -euc '
              cp -r /source /quorate
              cd /quorate
              micromamba create --yes --quiet --prefix /opt/python --channel conda-forge python=3.15
              mkdir /opt/first && ln -s /opt/python/bin/python3 /opt/first && export PATH=/opt/first:$PATH
              rustup component add clippy rustfmt
              .ci/run'

  packages:
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@v7
        with:
          # The version depends on the history.
          fetch-depth: 0
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-binary-path: ${{ runner.temp }}/bin/micromamba
          init-shell: none
      # The package needs the glibc that it was built with, or a later one.
      - name: Build the package and the images on Debian 12
        run: |
          mkdir packages
          docker run --rm --init --volume "$PWD:/source:ro" --volume "$PWD/packages:/packages" \
            --volume "$RUNNER_TEMP/bin/micromamba:/usr/local/bin/micromamba:ro" rust:1.100-bookworm bash -euc '
              cp -r /source /quorate
              cd /quorate
              micromamba create --yes --quiet --prefix /opt/python --channel conda-forge python=3.15
              mkdir /opt/first && ln -s /opt/python/bin/python3 /opt/first && export PATH=/opt/first:$PATH
              tests/prerequisites/install.sh
              rustup component add llvm-tools
              deploy/pgo/build.sh target/dist
              deploy/debian/build.sh target/dist /packages
              deploy/image/build.sh target/dist /packages/image
              install -D --target-directory /packages/programs target/dist/quorate target/dist/quoratectl'
      - name: Package the chart
        run: deploy/helm/build.sh packages/programs packages
      - uses: actions/upload-artifact@v7
        with:
          name: packages
          path: |
            packages/*.deb
            packages/*.tgz
            packages/image
          if-no-files-found: error

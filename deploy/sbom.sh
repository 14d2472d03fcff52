#!/bin/sh
# Prints the bill of materials of both programs: every crate that is linked into them, as CycloneDX 1.5.
#   deploy/sbom.sh [FURTHER_PROGRAM] >quorate.cdx.json
set -eu
cd "$(dirname "$0")/.."
cargo tree --locked --package quorate --package quoratectl ${1:+--package "$1"} --edges normal --prefix none --no-dedupe --format '{p}|{l}' |
  sort -u |
  jq --raw-input --null-input '{
    bomFormat: "CycloneDX", specVersion: "1.5", version: 1,
    metadata: { component: { type: "application", name: "quorate", "bom-ref": "quorate" } },
    components: [ inputs | capture("^(?<name>[^ ]+) v(?<version>[^ |]+)(?<from>[^|]*)[|](?<license>.*)$")
      | { type: "library", name, version, "bom-ref": "\(.name)@\(.version)" }
        # Crates of the product itself are in no registry.
        + if .from | contains("(/") then {} else { purl: "pkg:cargo/\(.name)@\(.version)" } end
        + if .license == "" then {} else { licenses: [ { expression: .license | gsub("/"; " OR ") } ] } end ]
  }'

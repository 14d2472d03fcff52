#!/bin/bash
# Makes the container images, from nothing and without a daemon:
#   deploy/image/build.sh target/dist image        # the folder with the programs, and the OCI layout to make
#   skopeo copy oci:image:TAG docker://REGISTRY/quorate:TAG
# TAG is the programs' version, with `_` for `+`, which a tag cannot contain. The chart derives the same tag from its appVersion.
# TAG holds quorate, quoratectl, quorate-controller if the folder has it, and the libraries that they load.
# TAG-join has a shell, curl and jq as well: it prepares pods (deploy/helm).
# The same programs and SOURCE_DATE_EPOCH (by default the time of the last commit) make the same images, byte by byte.
# Needs binutils, busybox-static, ca-certificates, cargo, curl and jq. VERSION and COMPRESSION (1 to 9; 1 is quick) may be set in the environment.
set -euo pipefail
programs=$(realpath "$1")
mkdir -p "$2"
layout=$(realpath "$2")
cd "$(dirname "$0")/../.."
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct)}
created=$(date --utc --date "@$SOURCE_DATE_EPOCH" +%Y-%m-%dT%H:%M:%SZ)
export LC_ALL=C.UTF-8
umask 022
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
version=${VERSION:-$("$programs/quorate" --version | cut -d ' ' -f 2)}
architecture=$(dpkg --print-architecture)
# Whom the nodes run as: no user of the host.
user=65532

# Puts what the program loads into the folder, where it looks for it.
libraries() { # folder, program
  ldd "$2" | grep -o '/[^ ]*' | while read -r library; do
    # An image has no ld.so.cache, so its loader would not find a library such as that of a compiler in /opt.
    [[ $library = /lib* || $library = /usr/lib* ]] && place=$library || place=/usr/lib/${library##*/}
    [ -e "$1$place" ] || [ -e "$work/base$place" ] || install -D "$(realpath "$library")" "$1$place"
  done
}

# Moves a file into the layout, and prints its descriptor.
blob() { # file, media type
  local digest
  digest=$(sha256sum "$1" | cut -d ' ' -f 1)
  jq --null-input --compact-output --arg type "$2" --arg digest "$digest" --argjson size "$(stat --format %s "$1")" \
    '{ mediaType: $type, digest: "sha256:\($digest)", size: $size }'
  mv "$1" "$layout/blobs/sha256/$digest"
}

# Packs a folder as a layer; prints its descriptor, and keeps the digest of what was packed in NAME.diff.
layer() { # name, folders of the user
  local options=(--directory "$work/$1" --sort=name --mtime "@$SOURCE_DATE_EPOCH" --numeric-owner --no-recursion)
  (cd "$work/$1" && find . -mindepth 1 | sort) >"$work/files"
  grep -vxF "./${2:-/}" "$work/files" | tar "${options[@]}" --owner=0 --group=0 --files-from - --create --file "$work/$1.tar"
  [ -z "${2:-}" ] || tar "${options[@]}" --owner="$user" --group="$user" --append --file "$work/$1.tar" "./$2"
  sha256sum "$work/$1.tar" | cut -d ' ' -f 1 >"$work/$1.diff"
  gzip --no-name "-${COMPRESSION:-6}" "$work/$1.tar"
  blob "$work/$1.tar.gz" application/vnd.oci.image.layer.v1.tar+gzip
}

# Describes an image of these layers, and prints its descriptor.
image() { # tag, command as JSON, names of layers
  local tag=$1 command=$2 config
  shift 2
  (cd "$work" && cat "${@/%/.diff}") | jq --raw-input --null-input --arg architecture "$architecture" --arg created "$created" \
    --arg version "$version" --arg user "$user:$user" --argjson command "$command" '{
      $architecture, os: "linux", $created,
      config: ({
        User: $user, StopSignal: "SIGTERM", Volumes: { "/var/lib/quorate": {} },
        ExposedPorts: { "7400/tcp": {}, "8080/tcp": {}, "8443/tcp": {}, "9400/tcp": {} },
        Env: [ "PATH=/usr/bin:/bin", "QUORATE_OPS_BIND=0.0.0.0:9400" ],
        Labels: { "org.opencontainers.image.title": "quorate", "org.opencontainers.image.version": $version,
          "org.opencontainers.image.licenses": "Apache-2.0" }
      } + $command),
      rootfs: { type: "layers", diff_ids: [ inputs | "sha256:\(.)" ] }
    }' >"$work/config.json"
  config=$(blob "$work/config.json" application/vnd.oci.image.config.v1+json)
  (cd "$work" && cat "${@/%/.layer}") | jq --slurp --argjson config "$config" \
    '{ schemaVersion: 2, mediaType: "application/vnd.oci.image.manifest.v1+json", $config, layers: . }' >"$work/manifest.json"
  blob "$work/manifest.json" application/vnd.oci.image.manifest.v1+json |
    jq --arg tag "$tag" --arg architecture "$architecture" \
      '. + { platform: { $architecture, os: "linux" }, annotations: { "org.opencontainers.image.ref.name": $tag } }'
}

rm -rf "$layout/blobs" "$layout/index.json"
mkdir -p "$layout/blobs/sha256" "$work/base" "$work/join"
echo '{"imageLayoutVersion":"1.0.0"}' >"$layout/oci-layout"

base=$work/base
install -d "$base/usr/bin" "$base/var/lib/quorate"
included=(quorate quoratectl)
if [ -e "$programs/quorate-controller" ]; then
  included+=(quorate-controller)
else
  echo "warning: $programs has no quorate-controller, so the chart's controller.enabled will not work with these images" >&2
fi
for program in "${included[@]}"; do
  strip -o "$base/usr/bin/$program" "$programs/$program"
  libraries "$base" "$programs/$program"
done
install -D -m 644 /etc/ssl/certs/ca-certificates.crt "$base/etc/ssl/certs/ca-certificates.crt"
echo "quorate:x:$user:$user::/var/lib/quorate:/usr/sbin/nologin" >"$base/etc/passwd"
echo "quorate:x:$user:" >"$base/etc/group"
echo 'hosts: files dns' >"$base/etc/nsswitch.conf"
mkdir -p "$base/usr/share/doc/quorate"
deploy/sbom.sh "${included[@]:2}" >"$base/usr/share/doc/quorate/quorate.cdx.json"
layer base var/lib/quorate >"$work/base.layer"

join=$work/join
install -D "$(command -v busybox)" "$join/bin/busybox"
for tool in cat mv rm sed sh sleep; do
  ln -s busybox "$join/bin/$tool"
done
for program in curl jq; do
  install -D "$(command -v "$program")" "$join/usr/bin/$program"
  libraries "$join" "$(command -v "$program")"
done
layer join >"$work/join.layer"

{
  image "${version//+/_}" '{ "Entrypoint": [ "/usr/bin/quorate" ], "Cmd": [ "run" ] }' base
  image "${version//+/_}-join" '{ "Entrypoint": [ "/bin/sh" ] }' base join
} | jq --slurp '{ schemaVersion: 2, mediaType: "application/vnd.oci.image.index.v1+json", manifests: . }' >"$work/index.json"
mv "$work/index.json" "$layout"

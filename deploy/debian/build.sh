#!/bin/bash
# Makes the Debian package:
#   deploy/debian/build.sh target/dist .        # the folder with both programs, and where to put quorate_VERSION_ARCHITECTURE.deb
# The same programs and SOURCE_DATE_EPOCH (by default the time of the last commit) make the same package, byte by byte.
# Needs binutils, jq and cargo. VERSION and COMPRESSION (xz; none is quick) may be set in the environment.
set -euo pipefail
programs=$(realpath "$1")
target=$(realpath "$2")
cd "$(dirname "$0")/../.."
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct)}
export SOURCE_DATE_EPOCH LC_ALL=C.UTF-8
umask 022
root=$(mktemp -d)
trap 'rm -rf "$root"' EXIT
chmod 755 "$root"

version=${VERSION:-$("$programs/quorate" --version | cut -d ' ' -f 2)}
architecture=$(dpkg --print-architecture)
doc=$root/usr/share/doc/quorate
man=$root/usr/share/man/man1
completions=$root/usr/share

install -d "$root/DEBIAN" "$root/usr/bin" "$doc/examples" "$man" \
  "$completions"/{bash-completion/completions,zsh/vendor-completions,fish/vendor_completions.d}
for program in quorate quoratectl; do
  strip -o "$root/usr/bin/$program" "$programs/$program"
  "$programs/$program" man "$man"
  "$programs/$program" completions bash >"$completions/bash-completion/completions/$program"
  "$programs/$program" completions zsh >"$completions/zsh/vendor-completions/_$program"
  "$programs/$program" completions fish >"$completions/fish/vendor_completions.d/$program.fish"
done
gzip -9n "$man"/*.1
# Where Terraform and OpenTofu look for providers.
for registry in registry.terraform.io registry.opentofu.org; do
  provider=usr/share/terraform/plugins/$registry/quorate/quorate/$version/linux_$architecture
  install -d "$root/$provider"
  ln -s /usr/bin/quoratectl "$root/$provider/terraform-provider-quorate_v$version"
done
# And Ansible for collections.
collection=$root/usr/share/ansible/collections/ansible_collections/quorate/gateway
install -d "$collection"
cp -r deploy/ansible/{README.md,galaxy.yml,meta,plugins,roles} "$collection"
sed -i "s/^version: .*/version: $version/" "$collection/galaxy.yml"

install -D -m 644 deploy/debian/node.toml "$root/etc/quorate/node.toml"
install -D -m 644 deploy/debian/logrotate "$root/etc/logrotate.d/quorate"
install -D -m 644 deploy/systemd/quorate.service "$root/usr/lib/systemd/system/quorate.service"
cp -r --no-preserve=mode docs/. "$doc"
install -m 644 LICENSE "$doc/copyright"
gzip -9n <CHANGELOG.md >"$doc/changelog.gz"
cp -r deploy/{caddy,envoy,grafana,haproxy,nginx,prometheus,traefik} "$doc/examples"
install -D -m 644 deploy/systemd/encryption.conf "$doc/examples/systemd/encryption.conf"
deploy/sbom.sh >"$doc/quorate.cdx.json"

install -m 755 deploy/debian/{postinst,prerm,postrm} "$root/DEBIAN"
printf '%s\n' /etc/logrotate.d/quorate /etc/quorate/node.toml >"$root/DEBIAN/conffiles"
libc=$(objdump -T "$root"/usr/bin/* | grep -o 'GLIBC_[0-9.]*' | sort -uV | tail -n 1)
cat >"$root/DEBIAN/control" <<CONTROL
Package: quorate
Version: $version
Architecture: $architecture
Maintainer: The Quorate authors <quorate@localhost>
Installed-Size: $(find "$root" -printf '%y %s\n' | awk '{ kib += $1 == "f" ? int(($2 + 1023) / 1024) : 1 } END { print kib }')
Depends: libc6 (>= ${libc#GLIBC_}), libgcc-s1, logrotate, passwd
Recommends: ca-certificates
Section: net
Priority: optional
Description: API gateway whose nodes agree
 Routes, keys, limits and policies are the same on every node, and a change
 holds on all of them when its command returns.
CONTROL
dpkg-deb --root-owner-group -Z"${COMPRESSION:-xz}" --build "$root" "$target"

#!/bin/sh
# sh test/package/package.sh [SUITE…]        (npm run test:slow -- package)
#
# Builds the Debian package, and runs packaging/test.sh on bare Debian 12 and 13 systems (bookworm and trixie). The
# systems are cached in node_modules/.cache/systemd-sysv. Requires root.
set -eu
cd "$(dirname "$0")/../.."

say() { printf '%s\n' "muster: $*" >&2; }

package=systemd-sysv program=usr/bin/env script=test:slow inside_id=$(id -u)
. scripts/debian-root.sh
[ "$inside_id" = 0 ] || { say "only root can boot a system: sudo npm run $script" && exit 1; }
[ $# -gt 0 ] || set -- bookworm trixie

files=$(mktemp -d)
trap 'rm -rf "$files"' EXIT
trap 'exit 130' INT
trap 'exit 143' TERM HUP

say 'making the package'
DPKG_DEB_COMPRESSOR_TYPE=none node scripts/package.mjs "$files" "$(dpkg --print-architecture)" >/dev/null
mv "$files"/*.deb "$files/muster.deb"
cp packaging/test.sh "$files"

# Builds a newer version of the package. It renames the bundle's chunk files, as any code change would.
make_next() (
  dpkg-deb -R "$files/muster.deb" "$files/next"
  cd "$files/next/usr/lib/muster/dist"
  for chunk in chunks/*.js; do mv "$chunk" "${chunk%.js}x.js"; done
  sed -i -E 's/(-[A-Za-z0-9_-]{8})\.js(["`])/\1x.js\2/g' ./*.js chunks/*.js
  sed -i 's/^Version: .*/&+next/' "$files/next/DEBIAN/control"
  dpkg-deb --root-owner-group -Znone -b "$files/next" "$files/next.deb" >/dev/null
  rm -r "$files/next"
)

# Downloads the package's dependencies in advance, because the booted system has no network.
fetch_dependencies() {
  root=$cache/$1
  cp "$files/muster.deb" "$root/tmp"
  cp /etc/resolv.conf "$root/etc"
  eval "$(apt-config shell proxy Acquire::http::Proxy)"
  export http_proxy="${proxy:-${http_proxy:-}}"
  fetch() { chroot "$root" apt-get -qq -y --download-only install /tmp/muster.deb >"$files/log" 2>&1; }
  fetch || { chroot "$root" apt-get -qq update && fetch; } || { cat "$files/log" >&2 && return 1; }
  rm "$root/tmp/muster.deb"
}

make_next
for suite; do
  need_root "$suite"
  fetch_dependencies "$suite"
  say "$suite: booting"
  sh test/booted/boot-root.sh "$cache/$suite" "$files" sh /mnt/test.sh || { say "the package FAILED on $suite" && exit 1; }
done
say "the package works on $*: installation, upgrade under traffic, full disk, leave, remove and purge"

#!/bin/sh
# sh test/package/deploy/make-image.sh PACKAGE…
#
# Writes a tar archive of a root file system with the given Debian packages to standard output, for `docker import`. The
# tests build their images this way because no registry is reachable.
set -eu
root=$(mktemp -d "$SITE_FILES/image-$1.XXXXXX")
mount -t tmpfs tmpfs "$root" && mkdir "$root/upper" "$root/work"
mount -t overlay -o "lowerdir=$SITE_ROOT,upperdir=$root/upper,workdir=$root/work" overlay "$root"
cp test/package/deploy/postgres.sh test/package/deploy/mariadb.sh "$root"
[ "$1" != postgresql ] || chroot "$root" sh -c 'groupadd -og 999 postgres && useradd -rou 999 -g 999 -d /var/lib/postgresql postgres'
DEBIAN_FRONTEND=noninteractive chroot "$root" apt-get install -qq -y --no-install-recommends "$@" >"$root.log" 2>&1 ||
  { cat "$root.log" >&2 && exit 1; }
tar -C "$root" -c --exclude ./var/cache --exclude ./var/lib/apt --exclude ./usr/share/doc --exclude ./usr/share/locale .

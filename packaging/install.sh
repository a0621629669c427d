#!/bin/sh
# sh install.sh VERSION [PACKAGE…]
#
# `muster deploy` runs this on a host, as root, in a temporary folder with Muster's files. It makes a Debian package of them,
# and installs it together with the other packages. With - as VERSION, it installs only the others. Their daemons stay off.
set -eu
cd "$(dirname "$0")/.."
folder=$PWD
version=$1
shift

# One installation runs at a time.
umask 077 && exec 9>/run/muster-install.lock && flock 9 && umask 022

# Another deploy may have installed this build meanwhile. A second handover would end that deploy's job.
if [ "$(dpkg-query -W -f '${db:Status-Status}' muster 2>/dev/null)" = installed ] && cmp -s dist/main.js /usr/lib/muster/dist/main.js &&
  diff -r packaging/scripts /usr/lib/muster/packaging/scripts >/dev/null; then
  version=-
fi

if [ "$version" != - ]; then
  lib=root/usr/lib/muster
  mkdir -p $lib root/usr/bin root/usr/lib/systemd/system root/usr/share/doc/muster root/DEBIAN
  if [ -e package/bin/node ]; then mv package/bin/node $lib; else cp /usr/lib/muster/node $lib; fi
  cp -r bin dist packaging examples package.json $lib
  sed -i '1s|.*|#!/usr/lib/muster/node --|' $lib/bin/muster
  ln -s ../lib/muster/bin/muster root/usr/bin/muster
  cp -r examples/service-managers/muster.service packaging/systemd/* root/usr/lib/systemd/system
  cat packaging/copyright dist/licenses.txt >root/usr/share/doc/muster/copyright
  [ ! -e package/LICENSE ] || cat package/LICENSE >>root/usr/share/doc/muster/copyright
  cp packaging/postinst packaging/prerm packaging/postrm root/DEBIAN
  chmod -R u=rwX,go=rX root
  chmod 755 root/DEBIAN/* $lib/bin/muster $lib/node
  # The time makes it newer than another build of the same version.
  sed -e "s/VERSION/$version+$(date +%s)/; s/ARCHITECTURE/$(dpkg --print-architecture)/; s/SIZE/$(du -sk root/usr | cut -f 1)/" \
    -e '/^Recommends/d' packaging/control >root/DEBIAN/control
  dpkg-deb -Znone --root-owner-group --build root muster.deb
  # apt reads the package as its own user. The files have the laptop's modes, and sh would run a line that is added to this one.
  chmod -R go-w .
  chmod 755 .
  set -- "$folder/muster.deb" "$@"
fi

# /run and /var/tmp often allow no programs.
wrappers=/var/lib/muster-install
trap 'rm -rf $wrappers' EXIT
for program in systemctl update-rc.d; do install -D packaging/no-daemons.sh $wrappers/$program; done
path=$wrappers:/usr/sbin:/usr/bin:/sbin:/bin

# A new machine often runs apt by itself, and has no lists of packages yet. needrestart must not restart the agent.
export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1
apt_get() { apt-get -q -y -o DPkg::Lock::Timeout=300 -o DPkg::Path=$path -o Dpkg::Options::=--force-confold "$@" </dev/null 9>&-; }
apt_get install "$@" || {
  PATH=$path dpkg --force-confold --configure -a </dev/null 9>&- || : # apt demands this after a power loss
  apt_get install --fix-broken --no-remove || : # and this, if a package was unpacked before one that it needs
  apt_get install "$@" && exit
  for _ in 1 2 3 4 5 6; do ! apt_get update || break; sleep 5; done
  apt_get install "$@"
}

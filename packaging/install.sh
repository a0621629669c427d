#!/bin/sh
# sh install.sh VERSION [PACKAGE…]
#
# Builds a Debian package from Muster's files, and installs it together with each PACKAGE, without starting daemons that
# Muster doesn't need. If VERSION is -, only the listed packages are installed. `muster deploy` runs this script on a
# host as root, in a temporary directory that contains Muster's files.
set -eu
cd "$(dirname "$0")/.."
folder=$PWD
version=$1
shift

# Allow only one installation at a time.
umask 077 && exec 9>/run/muster-install.lock && flock 9 && umask 022

# Skip Muster's package if another deploy has installed the same build in the meantime, because a second handover would
# abort that deploy's job.
if [ "$(dpkg-query -W -f '${db:Status-Status}' muster 2>/dev/null)" = installed ] && cmp -s dist/main.js /usr/lib/muster/dist/main.js &&
  diff -r packaging/scripts /usr/lib/muster/packaging/scripts >/dev/null; then
  version=-
fi

# The wrappers are in /var/lib because /run and /var/tmp are often mounted with noexec.
wrappers=/var/lib/muster-install
trap 'rm -rf $wrappers' EXIT
for program in systemctl update-rc.d; do install -D packaging/no-daemons.sh $wrappers/$program; done
path=$wrappers:/usr/sbin:/usr/bin:/sbin:/bin

# A new machine is often still running apt and has no package lists yet, so wait for apt's lock, and update the lists if
# the installation fails. NEEDRESTART_SUSPEND stops needrestart from restarting the agent.
export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1
apt_get() { apt-get -q -y -o DPkg::Lock::Timeout=300 -o DPkg::Path=$path -o Dpkg::Options::=--force-confold "$@" </dev/null 9>&-; }

if [ "$version" != - ]; then
  lib=root/usr/lib/muster
  mkdir -p $lib root/usr/bin root/usr/lib/systemd/system root/usr/share/doc/muster root/DEBIAN
  if [ -e package/bin/node ]; then mv package/bin/node $lib; else cp /usr/lib/muster/node $lib; fi
  cp -r bin dist packaging examples package.json $lib
  sed -i '1s|.*|#!/usr/lib/muster/node --|' $lib/bin/muster
  ln -s ../lib/muster/bin/muster root/usr/bin/muster
  cp -r examples/service-managers/muster.service packaging/systemd/* root/usr/lib/systemd/system
  install -D packaging/needrestart.sh root/etc/needrestart/restart.d/muster.service
  cat packaging/copyright dist/licenses.txt >root/usr/share/doc/muster/copyright
  [ ! -e package/LICENSE ] || cat package/LICENSE >>root/usr/share/doc/muster/copyright
  cp packaging/preinst packaging/postinst packaging/prerm packaging/postrm root/DEBIAN
  chmod -R u=rwX,go=rX root
  chmod 755 root/DEBIAN/* $lib/bin/muster $lib/node
  # The check below runs on the new Node, which may need a library that the installed version doesn't.
  if [ -e /etc/muster/muster.yaml ] && ! $lib/node --version >/dev/null 2>&1; then
    apt_get satisfy --no-remove "$(sed -n 's/^Depends: //p' packaging/control)" || :
  fi
  # Statuses from 126 mean that Node can't run from this directory, or lacks a library. postinst repeats this check.
  if [ -e /etc/muster/muster.yaml ] && { $lib/node -- $lib/bin/muster migrate check >/dev/null; status=$?; [ $status != 0 ] && [ $status -lt 126 ]; }; then
    echo "muster: Muster $version cannot use this host's configuration or state. Nothing was replaced." >&2
    exit 1
  fi
  # The timestamp makes apt treat this package as newer than other builds of the same version.
  sed -e "s/VERSION/$version+$(date +%s)/; s/ARCHITECTURE/$(dpkg --print-architecture)/; s/SIZE/$(du -sk root/usr | cut -f 1)/" \
    -e '/^Recommends/d' packaging/control >root/DEBIAN/control
  dpkg-deb -Znone --root-owner-group --build root muster.deb
  # The directory must be accessible because apt reads the package as an unprivileged user. Remove write permissions
  # first, because the files still have their modes from the user's machine, and sh would run any line that another user
  # appended to this script.
  chmod -R go-w .
  chmod 755 .
  set -- "$folder/muster.deb" "$@"
fi

# If the package's postinst has gone back to the previous version, waits until dpkg has recorded that, and exits.
exit_if_gone_back() {
  [ -e /run/muster-upgrade-failed ] || return 0
  for _ in $(seq 600); do systemctl is-active --quiet muster-previous.service || break; sleep 1; done
  cat /run/muster-upgrade-failed >&2
  exit 1
}

rm -f /run/muster-upgrade-failed
apt_get install "$@" || {
  exit_if_gone_back
  PATH=$path dpkg --force-confold --configure -a </dev/null 9>&- || : # apt requires this after a power loss
  apt_get install --fix-broken --no-remove || : # needed if a package was unpacked before its dependency
  exit_if_gone_back
  apt_get install "$@" && exit
  exit_if_gone_back
  for _ in 1 2 3 4 5 6; do ! apt_get update || break; sleep 5; done
  apt_get install "$@" || { exit_if_gone_back && exit 1; }
}

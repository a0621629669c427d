#!/bin/sh
# sh survey.sh [LANGUAGE…]
#
# Prints facts about a host, without changing anything. The host may have nothing installed but a shell. Each line of
# output is a key followed by its values, separated by spaces.
# shellcheck source=/dev/null
. /etc/os-release
PATH=$PATH:/usr/sbin
exec 2>/dev/null

# Prints the free disk space in KiB, as several numbers to be added up. The ballast and any directories left behind by a
# power loss count as free, because unpack.sh deletes them before an installation.
free_kib() {
  df -Pk /var/lib | awk 'END { print $4 }'
  du -k /var/lib/muster/apps/.ballast/large
  for old in /var/tmp/muster.??????; do
    if [ -d "$old" ] && [ ! -L "$old" ] && [ "$(stat -c %u "$old")" = 0 ]; then flock -n "$old/." du -sk "$old"; fi
  done
}

echo "name $ID $VERSION_ID"
echo "hostname $(uname -n)"
echo "cpu $(dpkg --print-architecture)"
echo "ips $(hostname -I)"
echo "free $(free_kib | awk '{ sum += $1 } END { printf "%.0f", sum }')"
echo "node $(/usr/lib/muster/node --version)"
echo "muster $(dpkg-query -W -f '${db:Status-Status} ${Version}' muster)"
[ ! -d /run/systemd/system ] || echo has systemd
[ ! -e /etc/muster/muster.yaml ] || echo has configuration
if [ -d /sys/module/wireguard ] || modprobe -qn wireguard; then echo has wireguard; fi
for name in muster haproxy keepalived docker nft restic sqlite3; do ! command -v $name >/dev/null || echo "programs $name"; done
cat /proc/net/tcp /proc/net/tcp6 | awk '$4 == "0A" { sub(/.*:/, "0x", $2); print "ports", $2 }'
ss -Hltnp | sed -n 's/^[^ ]* *[^ ]* *[^ ]* *[^ ]*:\([0-9]*\) .*(("\([^"]*\)".*/port:\1 \2/p'
dpkg-query -W -f '${db:Status-Status} ${Package} ${Provides}\n' | sed -n 's/([^)]*)//g; s/,//g; s/^installed/packages/p'
for folder in /opt/muster/*; do echo "packages ${folder##*/}"; done

[ $# -gt 0 ] || exit 0
export LC_ALL=C
scratch=$(mktemp -d || mktemp -d -p /run) || exit 0
trap 'rm -rf "$scratch"' EXIT
# Give apt a temporary cache, because it would otherwise read all of its package lists for every query.
options="-o Dir::Cache=$scratch -o Dir::Cache::pkgcache=pkgcache.bin"
# A new machine has no package lists yet, so download them to the temporary directory.
if ! apt-get indextargets | grep -q '^Identifier: Packages'; then
  timeout 120 apt-get -o Dir::State::Lists="$scratch" -o Dir::Cache="$scratch" update </dev/null >&2
  options="$options -o Dir::State::Lists=$scratch"
elif [ -e /var/cache/apt/pkgcache.bin ]; then
  options=
fi
# shellcheck disable=SC2086 # several words
apt_cache() { apt-cache $options "$@"; }
# Prints the versioned package, such as ruby3.1, that a metapackage such as ruby depends on.
real() { apt_cache depends "$1" | sed -n "s/^ *Depends: \($2\)$/\1/p" | head -n 1; }
for language; do
  case $language in
  python) package=$(real python3 'python3\.[0-9]*') ;;
  ruby) package=$(real ruby 'ruby[0-9.]*') ;;
  php) package=$(real php-cli 'php.*-cli') ;;
  go) package=$(real golang-go 'golang-.*-go') ;;
  java) package=$(real default-jdk-headless 'openjdk-.*') ;;
  node) package=nodejs ;;
  esac
  [ -z "$package" ] || apt_cache policy "$package" | sed -En "s/^ *(Installed|Candidate): ([0-9]+:)?([0-9])/apt:$language \3/p" | head -n 1
done

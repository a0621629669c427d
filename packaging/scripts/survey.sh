#!/bin/sh
# sh survey.sh [LANGUAGE…]
#
# Describes a host that may have nothing but a shell. Each line has a key and its words. It changes nothing.
# shellcheck source=/dev/null
. /etc/os-release
PATH=$PATH:/usr/sbin
exec 2>/dev/null

# An installation first deletes the ballast and the folders that a power loss has left, so they count as free. See unpack.sh.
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
for language; do
  case $language in
  Python) python3 --version ;;
  Ruby) ruby --version ;;
  PHP) php --version ;;
  Go) go version ;;
  Node) node --version ;;
  esac </dev/null | sed -n "1s/^/$language /p"
done

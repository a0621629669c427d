#!/bin/sh
# sh test/package/needrestart.sh        (npm run test:slow -- needrestart)
#
# Reinstalls OpenSSL and the C library on a booted load balancer, where needrestart restarts services without asking, as
# it does on Ubuntu. Set SITE_DEBIAN=trixie for Debian 13. Requires root.
set -eu
cd "$(dirname "$0")/../.."

case ${SITE_DEBIAN:-bookworm} in bookworm) libssl=libssl3 ;; *) libssl=libssl3t64 ;; esac
script=test:slow downloads="--reinstall --no-install-recommends needrestart curl $libssl libc6" with_package=yes
. test/booted/site.sh

host() { "$on" lb-1 "$1"; }
fail() { tail -n 30 "$SITE_FILES/apt" >&2 && host 'journalctl -q -n 30 -u muster' >&2 && say "$*" && exit 1; }
apt_install() { host "NEEDRESTART_MODE=a apt-get -q -y --no-install-recommends install $*" >"$SITE_FILES/apt" 2>&1 || fail 'apt FAILED'; }
wait_for() { # wait_for COMMAND PROBLEM
  for _ in $(seq 240); do
    ! host "$1" >/dev/null 2>&1 || return 0
    sleep 0.5
  done
  fail "$2"
}
agent() { host 'systemctl show -P MainPID muster'; }
# The service and HAProxy's master. The brackets keep the patterns from matching the shell that runs pgrep.
lasting() { host 'pgrep -f "dist/[w]ebapp.js"; pgrep -of "muster/[h]aproxy.cfg"' | xargs; }

boot lb-1 10.0.0.1
apt_install /mnt/muster.deb haproxy needrestart curl
host 'systemctl disable --now haproxy 2>/dev/null; mkdir -p /etc/muster; cat >/etc/muster/muster.yaml; systemctl start muster' <<'END'
cluster: { bind: 127.0.0.1 }
services:
  web:
    command: /usr/lib/muster/node /usr/lib/muster/dist/webapp.js
    env: { PORT: "3000" }
    user: www-data
    port: 3000
    pool: web
    ready: { http: / }
balancer:
  frontends: { http: { bind: ":80", pool: web } }
  pools: { web: {} }
END
wait_for 'muster doctor && curl -f http://127.0.0.1/' 'the site does NOT start'
before=$(lasting)
host 'until [ -e /tmp/done ]; do curl -s -o /dev/null -w "%{http_code}\n" http://127.0.0.1/; sleep 0.1; done' >"$SITE_FILES/statuses" &
requests=$!

reloads=0
for library in $libssl libc6; do
  old=$(agent) reloads=$((reloads + 1))
  apt_install --reinstall "$library"
  wait_for "[ \$(systemctl show -P MainPID muster) != $old ] && muster doctor" 'needrestart did NOT replace the agent'
  # shellcheck disable=SC2016 # expanded on the host
  wait_for 'for pid in $(pgrep -x haproxy); do ! grep -q "\.so.* (deleted)" /proc/$pid/maps || exit 1; done' \
    "HAProxy still runs the OLD $library"
  wait_for "[ \$(journalctl -u muster | grep -c 'haproxy reloaded') = $reloads ]" 'HAProxy was NOT reloaded exactly once'
  [ "$(lasting)" = "$before" ] || fail "a service or HAProxy was RESTARTED: $before, now $(lasting)"
  say "$library: agent $old, now $(agent); service and HAProxy's master $before, now $(lasting)"
done

host 'touch /tmp/done'
wait $requests
[ "$(sort -u "$SITE_FILES/statuses")" = 200 ] || fail "requests FAILED: $(sort "$SITE_FILES/statuses" | uniq -c)"
say "library upgrades reach HAProxy, restart no service, and lose none of $(wc -l <"$SITE_FILES/statuses") requests"

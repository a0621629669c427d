#!/bin/sh
# Tests the Debian package. test/package/package.sh runs this script in a bare Debian system, in which /mnt contains the
# package (muster.deb) and a newer version of it (next.deb).
set -eu

say() { printf '%s\n' "  $*" >&2; }
fail() {
  say "FAILED: $*"
  tail -n 20 /tmp/apt >&2
  journalctl --no-pager -q -n 30 -u muster >&2
  exit 1
}
apt_get() { DEBIAN_FRONTEND=noninteractive apt-get -q -y "$@" >/tmp/apt 2>&1; }
agent() { systemctl show -P MainPID muster; }
# Lists the processes that the agent runs. Debian's haproxy.service doesn't match, because it uses another configuration
# file.
children() { pgrep -f 'dist/webapp.js|/var/lib/muster/haproxy.cfg' | sort || :; }
until_well() {
  for _ in $(seq 60); do
    ! muster doctor >/dev/null 2>&1 || return 0
    sleep 1
  done
  fail "not well within a minute: $(muster doctor 2>&1)"
}

upgrade() {
  old=$(agent)
  say 'an upgrade on a full disk fails, and changes nothing'
  fallocate -l "$(($(df --output=avail -B1 / | tail -n 1) - 30000000))" /full
  ! apt_get install /mnt/next.deb || fail 'it did not fail'
  [ "$(agent)" = "$old" ] || fail 'another agent runs'
  rm /full
  until_well
  [ "$(agent)" = "$old" ] || fail 'the agent has ended'

  say 'the next upgrade succeeds'
  apt_get install /mnt/next.deb || fail 'apt install'
  [ "$(agent)" != "$old" ] || fail 'the old agent still runs'
  muster doctor >/dev/null || fail "$(muster doctor 2>&1)"
}
if [ "${1:-}" = upgrade ]; then
  upgrade
  exit
fi

say 'apt install'
apt_get install /mnt/muster.deb || fail 'apt install'
[ "$(agent)" = 0 ] || fail 'the agent runs without a configuration'
muster version >/dev/null || fail 'muster version'
zcat /usr/share/man/man8/muster.8.gz | grep -q 'Usage: muster drain' || fail 'the manual page'
bash -c '. /usr/share/bash-completion/completions/muster && complete -p muster' >/dev/null || fail 'the completion'

say 'a site starts'
install -d -o www-data /srv/site
mkdir -p /etc/muster
cat >/etc/muster/muster.yaml <<'END'
cluster: { bind: 127.0.0.1 }
services:
  web:
    command: /usr/lib/muster/node /usr/lib/muster/dist/webapp.js
    env: { PORT: "3000", SERVER_LEDGER: /srv/site/ledger }
    user: www-data
    port: 3000
    pool: web
    ready: { http: / }
balancer:
  frontends: { http: { bind: ":80", pool: web } }
  pools: { web: {} }
END
cp /etc/muster/muster.yaml /tmp/good.yaml
echo 'wrong: key' >>/etc/muster/muster.yaml
! systemctl start muster 2>/dev/null || fail 'systemctl start succeeds with a wrong muster.yaml'
sed 's/127.0.0.1/10.0.0.1/' /tmp/good.yaml >/etc/muster/muster.yaml
! systemctl restart muster 2>/dev/null || fail 'systemctl restart succeeds without the address'
cp /tmp/good.yaml /etc/muster/muster.yaml
until_well # systemd retries the failed start
systemctl stop muster
systemctl start muster
journalctl --sync
journalctl -q "_PID=$(agent)" | grep -q 'the agent is up' || fail 'systemctl start ends before the agent is up'
for child in $(children); do
  ! grep -qz ^NOTIFY_SOCKET= "/proc/$child/environ" || fail 'a service has NOTIFY_SOCKET'
done
until_well
# A service runs in the unit's control group, but must not be able to send systemd notifications on the agent's behalf.
sh -ec '
  for group in /sys/fs/cgroup"$0" /sys/fs/cgroup/*"$0"; do [ ! -d "$group" ] || echo $$ >"$group/cgroup.procs"; done
  NOTIFY_SOCKET=/run/systemd/notify setpriv --reuid=www-data systemd-notify --status=forged
' "$(systemctl show -P ControlGroup muster)" || fail 'cannot send a message from the control group'
[ "$(systemctl show -P StatusText muster)" != forged ] || fail 'a service can send messages for the agent'

before=$(children)
muster prove --url http://127.0.0.1/ --rate 20 --kinds close,keep-alive,post --ledger /srv/site/ledger -- \
  sh "$0" upgrade >/tmp/proof || fail "$(cat /tmp/proof)"
[ "$(children)" = "$before" ] || fail "the upgrade has replaced processes: $before, now $(children)"

say 'apt remove stops everything'
apt_get remove muster || fail 'apt remove'
[ -z "$(children)" ] || fail "these processes still run: $(children)"

say 'apt install starts the agent, as it has its configuration'
apt_get install /mnt/muster.deb || fail 'apt install'
until_well

say 'an upgrade does not start an agent that somebody has stopped'
systemctl stop muster
apt_get install /mnt/next.deb || fail 'apt install'
[ "$(agent)" = 0 ] || fail 'the agent runs'
systemctl start muster
until_well

# Runs `muster leave` with an agent whose `systemctl` is as slow as on an overloaded host.
leave() { # leave LINES_OF_THE_UNIT
  mkdir -p /run/systemd/system/muster.service.d /opt/slow
  printf '#!/bin/sh\nsleep 3\nexec /bin/systemctl "$@"\n' >/opt/slow/systemctl
  chmod 755 /opt/slow/systemctl
  printf '[Service]\n%b\nEnvironment=PATH=/opt/slow:%s\n' "$1" "$PATH" >/run/systemd/system/muster.service.d/slow.conf
  systemctl daemon-reload
  systemctl stop muster
  systemctl start muster
  until_well
  old=$(agent)
  muster leave --force --reason test >/dev/null 2>&1 || fail 'muster leave'
  while [ "$(agent)" = "$old" ]; do sleep 0.2; done
  sleep 2 # RestartSec is 0.1 s
  [ "$(systemctl is-active muster)" = inactive ] || fail "the unit is $(systemctl is-active muster)"
  rm -r /run/systemd/system/muster.service.d /opt/slow
  systemctl daemon-reload
}
say 'after muster leave, the agent stays off even if systemctl is slow (P51)'
leave ''
say 'it also stays off under a unit that restarts it after every exit status (P51)'
leave 'Environment=\nRestartPreventExitStatus=\nSuccessExitStatus='
systemctl start muster
until_well

say 'apt remove also ends what an agent has left that cannot start'
echo 'wrong: key' >>/etc/muster/muster.yaml
rm /var/lib/muster/last-good-files.json
systemctl kill -s SIGKILL --kill-who=main muster
apt_get remove muster || fail 'apt remove'
[ -z "$(children)" ] || fail "these processes still run: $(children)"
grep -q 'the agent was not running' /tmp/apt || fail 'it does not say so'

say 'apt purge deletes configuration and state'
apt_get purge muster || fail 'apt purge'
left=$(find /etc /var/lib /run /usr/bin /usr/lib /usr/share -path '*muster*' -not -path '/var/lib/dpkg/*')
[ -z "$left" ] || fail "$left"

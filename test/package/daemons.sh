#!/bin/sh
# sh test/package/daemons.sh        (npm run test:slow -- daemons)
#
# Runs packaging/install.sh on a bare Debian 12 machine, as `muster deploy` does, with packages that include daemons.
# Requires root.
set -eu
cd "$(dirname "$0")/../.."

say() { printf '%s\n' "muster: $*" >&2; }
daemons='caddy redis-server postgresql'

if [ "${1:-}" != booted ]; then
  package=systemd-sysv program=usr/bin/env script=test:slow inside_id=$(id -u)
  . scripts/debian-root.sh
  [ "$inside_id" = 0 ] || { say "only root can boot a system: sudo npm run $script" && exit 1; }
  need_root bookworm
  fetch="apt-get -qq -y --download-only install $daemons cron procps docker.io"
  flock "$cache/lock" chroot "$cache/bookworm" sh -c "$fetch || { apt-get -qq update && $fetch; }" >/dev/null
  files=$(mktemp -d)
  trap 'rm -rf "$files"' EXIT
  mkdir -p "$files/package/bin" "$files/test/package"
  cp "$(command -v node)" "$files/package/bin"
  cp "$0" "$files/test/package"
  cp -r bin dist packaging examples package.json "$files"
  BOOT_CONTAINERS=yes sh test/booted/boot-root.sh "$cache/bookworm" "$files" sh /mnt/test/package/daemons.sh booted
  exit
fi

fail() { tail -n 20 /tmp/log >&2 && say "$*" && exit 1; }
deploy() { # deploy VERSION PACKAGE…
  folder=$(mktemp -d) && chmod 755 "$folder" && cp -r /mnt/. "$folder"
  sh "$folder/packaging/install.sh" "$@" >>/tmp/log 2>&1 || fail 'the installation has FAILED'
}
pid_of() { systemctl show -P MainPID "$1"; }
links() { find /etc/systemd/system /etc/rc?.d -type l ! -name 'K*' | sort; }
running() { systemctl list-units --plain --no-legend --state=active --type=service,socket,timer,path | cut -d ' ' -f 1; }
export DEBIAN_FRONTEND=noninteractive

apt-get -q -y install --no-install-recommends cron procps >/tmp/log 2>&1
cron=$(pid_of cron)
printf '#!/bin/sh\necho "$*" >>/tmp/asked\n' >/usr/sbin/policy-rc.d && chmod +x /usr/sbin/policy-rc.d
before=$(links && running)

say 'packages start no daemon, also after a power loss, and an upgrade leaves a running one alone'
dpkg --unpack /var/cache/apt/archives/redis-server_*.deb >/tmp/log && touch /var/lib/dpkg/updates/0000
# shellcheck disable=SC2086 # several words
deploy - --reinstall cron $daemons
new=$({ links && running; } | grep -vFx "$before" | grep -v -e dbus -e '^systemd-' || :)
[ -z "$new" ] || fail "these RUN, or would after a boot: $new"
! pgrep -l 'caddy|redis|postgres' || fail 'a daemon RUNS'
[ "$cron" != 0 ] && [ "$(pid_of cron)" = "$cron" ] && systemctl -q is-enabled cron || fail 'cron was DISTURBED'
grep -q cron /tmp/asked || fail "the operator's policy-rc.d was NOT asked"

say 'a later upgrade by the operator starts none either'
apt-get -q -y install --reinstall caddy redis-server >/tmp/log 2>&1
! pgrep -l 'caddy|redis' || fail 'a daemon RUNS'

say 'two deploys install Muster once, and its unit and the Docker engine are enabled'
# Docker's overlay file system can't be stacked on the machine's own overlay, so put its data on a tmpfs.
mkdir /var/lib/docker && mount -t tmpfs tmpfs /var/lib/docker
deploy 0.1.0 --no-install-recommends docker.io &
deploy 0.1.0 --no-install-recommends docker.io
wait $!
[ "$(grep -c ' status installed muster:' /var/log/dpkg.log)" = 1 ] || fail 'Muster was installed TWICE'
for unit in muster docker; do systemctl -q is-enabled $unit || fail "$unit is NOT enabled"; done
docker info >/tmp/log 2>&1 || fail 'the engine does NOT run'
say 'packages installs programs, and starts only the daemons that Muster needs'

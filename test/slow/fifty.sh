#!/bin/sh
# sh test/slow/fifty.sh        (npm run test:slow -- fifty)
# sh test/slow/fifty.sh COMMAND…
#
# Boots two bare Debian 12 hosts with 1.5 GiB of memory each, and runs test/slow/fifty.ts or the given command. Requires
# root.
set -eu
cd "$(dirname "$0")/../.."

script=test:slow downloads=openssh-server
. test/booted/site.sh

say 'booting two machines'
export BOOT_MEMORY=1536M
# Keep the hosts' disks in directories, because an in-memory disk would count toward the memory limit.
BOOT_KEEP=$SITE_FILES/disk-1 boot lb-1 10.0.0.1
BOOT_KEEP=$SITE_FILES/disk-2 boot web-1 10.0.0.2
start_authority
publish_roots
# The load balancer probes its own sites, and raises an alert for each one whose certificate it doesn't trust.
"$on" lb-1 'systemctl set-environment NODE_EXTRA_CA_CERTS=/mnt/trusted.crt'
ip addr add 10.0.0.66/24 dev site # the attacker

laptop=$SITE_FILES/laptop
mkdir -p "$laptop/muster" "$laptop/bin"
cp "$SITE_NODE" "$laptop/muster"
ssh-keygen -q -t ed25519 -N '' -f "$laptop/key"
printf '#!/bin/sh\nexec %s -F /dev/null -i %s -o UserKnownHostsFile=%s -o StrictHostKeyChecking=accept-new -o LogLevel=ERROR "$@"\n' \
  "$(command -v ssh)" "$laptop/key" "$laptop/known_hosts" >"$laptop/bin/ssh"
chmod +x "$laptop/bin/ssh"
for machine in lb-1 web-1; do
  "$on" $machine "set -e; echo 127.0.1.1 $machine >>/etc/hosts
    apt-get install -qq -y --no-install-recommends openssh-server >log 2>&1 || { cat log; exit 1; }
    mkdir -p .ssh; echo '$(cat "$laptop/key.pub")' >.ssh/authorized_keys"
done

[ $# -gt 0 ] || set -- node --import tsx test/slow/fifty.ts
PATH="$laptop/bin:$PWD/bin:$PATH" XDG_CACHE_HOME=$laptop NODE_EXTRA_CA_CERTS=$SITE_FILES/root.crt "$@"

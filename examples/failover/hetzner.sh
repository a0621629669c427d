#!/bin/sh
# An example for balancer.failover.hook (docs/guides/second-balancer.md): assigns a Floating IP of Hetzner Cloud to the active balancer.
# NOT TRIED at Hetzner, only against a stand-in for its API. It needs the packages curl and jq.
#
#   balancer:
#     address: 203.0.113.50     # the Floating IP. Give it this address as its name, too
#     failover:
#       interface: eth0         # no subnet of the server has this address
#       hook: /etc/muster/hetzner.sh
#
# On each balancer, put a token with write access into a file that only root can read:
#   (umask 077; echo 'Authorization: Bearer TOKEN' >/etc/muster/hetzner.header)
set -eu

api=${HETZNER_API:-https://api.hetzner.cloud/v1}
metadata=${HETZNER_METADATA:-http://169.254.169.254/hetzner/v1/metadata}
header=${HETZNER_HEADER:-/etc/muster/hetzner.header}

# An assignment takes the address from the old server. So only the active balancer has something to do.
[ "$MUSTER_IS_ACTIVE" = yes ] || exit 0

get() { curl --silent --show-error --fail --max-time 5 "$@"; }
ask() { get --header "@$header" "$@"; } # from a file, so that `ps` shows no token

server=$(get "$metadata/instance-id")
found=$(ask "$api/floating_ips?name=$MUSTER_ADDRESS")
id=$(printf %s "$found" | jq -e '.floating_ips[0].id') || { echo "no Floating IP has the name $MUSTER_ADDRESS" && exit 1; }

# The active balancer calls this every 10 s, and most calls end here. Hetzner allows 3600 requests an hour.
[ "$(printf %s "$found" | jq '.floating_ips[0].server')" != "$server" ] || exit 0

# This fails while an earlier assignment still runs. Muster then tries again.
action=$(ask --header 'Content-Type: application/json' --data "{\"server\": $server}" "$api/floating_ips/$id/actions/assign")
while [ "$(printf %s "$action" | jq -r .action.status)" = running ]; do
  sleep 1
  action=$(ask "$api/actions/$(printf %s "$action" | jq .action.id)")
done
printf %s "$action" | jq -e '.action.status == "success"' >/dev/null || { printf %s "$action" | jq -c .action.error && exit 1; }

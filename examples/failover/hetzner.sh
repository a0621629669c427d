#!/bin/sh
# A hook for balancer.failover (docs/guides/high-availability.md): assigns a Floating IP of Hetzner Cloud to the active balancer.
# NOT TRIED at Hetzner, only against a stand-in for its API.
#
#   packages: [curl, jq]
#   balancer:
#     address: 203.0.113.50     # the Floating IP
#     failover:
#       hook: deploy/hetzner.sh
#       env: { HCLOUD_TOKEN: "${HCLOUD_TOKEN}" }   # "Read & Write". It can change all servers of its project
set -eu
[ "$MUSTER_ACTION" != deactivate ] || exit 0 # an assignment takes the address from the other server

call() { # call METHOD PATH [JSON]: prints the response. The token is no argument, so `ps` does not show it
  response=$(echo "Authorization: Bearer $HCLOUD_TOKEN" | curl -sS --max-time 10 -H @- -H 'Content-Type: application/json' \
    -X "$1" ${3:+--data "$3"} "${HCLOUD_ENDPOINT:-https://api.hetzner.cloud/v1}$2")
  printf %s "$response" | jq -e 'select(.error == null)' || { printf %s "$response" | jq -c .error >&2 && exit 1; }
}

server=$(curl -fsS --max-time 5 "${HCLOUD_METADATA:-http://169.254.169.254/hetzner/v1/metadata}/instance-id")
all=$(call GET '/floating_ips?per_page=50')
# An IPv6 address is one of a network, such as 2001:db8::/64.
found=$(printf %s "$all" | jq -ce 'first(.floating_ips[] | select(.ip as $ip | env.MUSTER_ADDRESS
  | . == $ip or ($ip | endswith("::/64")) and startswith($ip[:-4])))') || { echo "the project has no Floating IP $MUSTER_ADDRESS" && exit 1; }
id=$(printf %s "$found" | jq .id)

if [ "$MUSTER_ACTION" = check ]; then
  call PUT "/floating_ips/$id" '{}' >/dev/null # this changes nothing, but a token that can only read fails
  exit
fi

# The active balancer calls this every 10 s, and most calls end here. Hetzner allows 3,600 requests an hour.
[ "$(printf %s "$found" | jq .server)" != "$server" ] || exit 0

# This fails while an earlier assignment still runs. Muster then tries again.
action=$(call POST "/floating_ips/$id/actions/assign" "{\"server\": $server}")
while [ "$(printf %s "$action" | jq -r .action.status)" = running ]; do
  sleep 1
  action=$(call GET "/actions/$(printf %s "$action" | jq .action.id)")
done
printf %s "$action" | jq -e '.action.status == "success"' >/dev/null || { printf %s "$action" | jq -c .action.error && exit 1; }

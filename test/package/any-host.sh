#!/bin/sh
# sh test/package/any-host.sh [cuts] [failover] [replace] [restore]        (npm run test:slow -- any-host)
# sh test/package/any-host.sh -- COMMAND…
#
# Creates a network with public IP addresses and a certificate authority, and runs test/package/any-host.ts in it.
# Requires root.
set -eu
cd "$(dirname "$0")/../.."

script=test:slow
downloads='openssh-server wireguard-tools wireguard-go bind9-dnsutils curl docker.io postgresql postgresql-client restic'
export BOOT_CONTAINERS=yes
. test/booted/site.sh

ip addr add 203.0.113.100/24 dev site
serve_authority
publish_roots
echo nameserver 203.0.113.100 >"$SITE_FILES/resolv.conf"
if [ "${1:-}" = -- ]; then shift; else set -- node --import tsx test/package/any-host.ts "$@"; fi
NODE_EXTRA_CA_CERTS=$SITE_FILES/root.crt "$@"

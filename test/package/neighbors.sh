#!/bin/sh
# sh test/package/neighbors.sh [private] [tunnel] [upgrade]        (npm run test:slow -- neighbors)
#
# Creates a private and a public network, and runs test/package/neighbors.ts in them. Requires root.
set -eu
cd "$(dirname "$0")/../.."

script=test:slow
downloads='--no-install-recommends openssh-server wireguard-tools wireguard-go iproute2 docker.io'
export BOOT_CONTAINERS=yes
. test/booted/site.sh

ip addr add 203.0.113.100/24 dev site
chmod 755 "$SITE_FILES"
touch "$SITE_FILES/resolv.conf" "$SITE_FILES/trusted.crt"
node --import tsx test/package/neighbors.ts "$@"

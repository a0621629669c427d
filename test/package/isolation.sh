#!/bin/sh
# sh test/package/isolation.sh [greedy] [hacked] [containers] [disk] [programs]        (npm run test:slow -- isolation)
# sh test/package/isolation.sh -- COMMAND…
#
# Creates a network with a fake cloud metadata address, and runs test/package/isolation.ts in it. Requires root.
set -eu
cd "$(dirname "$0")/../.."

script=test:slow
downloads='--no-install-recommends openssh-server python3 dbus php-common docker.io postgresql chromium imagemagick default-jdk-headless'
. test/booted/site.sh

ip addr add 169.254.169.254/32 dev site
serve_authority
publish_roots
if [ "${1:-}" = -- ]; then shift; else set -- node --import tsx test/package/isolation.ts "$@"; fi
"$@"

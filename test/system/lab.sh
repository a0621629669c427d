#!/bin/sh
# sh test/system/lab.sh        (npm run test:system -- lab)
#
# Runs the commands in examples/lab/README.md exactly as written, and checks that they print what the README shows.
# test/package/lab-variants.sh runs the sections that need more containers. Must run as root.
set -eu
cd "$(dirname "$0")/../.."

package=systemd-sysv script=test:system # reuses the journey's root file system
. test/support/engine.sh
. test/support/lab.sh

if [ "$1" = build ]; then
  install_compose
  build_images
  # The README builds this image without a network, so its layers must be in the cache.
  build layers-of-stock --network host --file "$lab/stock/Dockerfile" "$lab"
  leave_network
fi

shows() { curl -s -m 5 "$1" | grep -q "$2" || fail "$1 does not show $2"; }

start_offline_engine
forget_images
follow README.md 'Part 1' 'Task 1'

say 'checking the table of addresses'
shows http://localhost:4000 'hello from s1'
shows http://localhost:4001 'hello from s2'
shows http://localhost:1936 'Statistics Report'
shows http://localhost:7375 '<title>Muster'
echo 'show servers state' | socat - TCP:localhost:9999 | grep -q ' s1-' || fail 'the admin socket does not list s1'
for port in 1936 7375 9999; do
  [ "$(docker port ha $port)" = 127.0.0.1:$port ] || fail "other machines can reach port $port"
done

follow_without_loss http://localhost README.md 'Task 1' 'Task 2'
follow README.md 'Task 2' 'Task 3'
follow_without_loss http://localhost README.md 'Task 3' 'Part 2'
[ -z "$(docker run --rm --entrypoint find lab-stock / -xdev -iname '*muster*')" ] || fail 'lab-stock contains Muster'
follow README.md 'Part 2' 'All logs in one place'
follow README.md 'Clean up'
[ -z "$(docker ps --all --quiet)" ] || fail 'containers are left after the clean-up'
say 'the lab works, and no request was lost'

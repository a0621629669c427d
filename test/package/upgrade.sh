#!/bin/sh
# sh test/package/upgrade.sh [STORY…]        (npm run test:slow -- upgrade-hosts)
#
# Creates a network with a certificate authority, and runs each story of test/package/upgrade.ts in it, on fresh hosts.
# Continues after a story has failed. Must run as root.
set -eu
cd "$(dirname "$0")/../.."

[ $# -gt 0 ] || set -- deploy-0 deploy-1 apt-0 apt-1 broken-deploy broken-apt rejected
sh test/formats/generate/build.sh 0 1 >/dev/null
script=test:slow with_package=yes
downloads='--no-install-recommends openssh-server docker.io python3-psycopg2 python3-pymysql postgresql mariadb-server'
. test/booted/site.sh

serve_authority
publish_roots
open_ledger "$SITE_FILES/executed"
ln -s /usr/lib/muster/node "$SITE_FILES/node" # the applications use Muster's own Node

failed=
for story; do
  NODE_EXTRA_CA_CERTS=$SITE_FILES/root.crt node --import tsx test/package/upgrade.ts "$story" || failed="$failed $story"
done
[ -z "$failed" ] || { say "these stories FAILED:$failed" && exit 1; }
say "these stories passed: $*"

#!/bin/sh
# sh test/formats/generate.sh [FORMAT…]
#
# Regenerates test/fixtures/formats/FORMAT for each FORMAT in generate/commits.txt (default: all). Builds the format's
# commit, creates a network with a certificate authority, and runs generate.ts in it. Must run as root.
set -eu
cd "$(dirname "$0")/../.."

# shellcheck disable=SC2046 # one word for each format
[ $# -gt 0 ] || set -- $(awk '!/^#/ { print $1 }' test/formats/generate/commits.txt)
sh test/formats/generate/build.sh "$@" >/dev/null
script=test:slow downloads='--no-install-recommends openssh-server docker.io python3-psycopg2 python3-pymysql postgresql mariadb-server'
. test/booted/site.sh

serve_authority
publish_roots
NODE_EXTRA_CA_CERTS=$SITE_FILES/root.crt node --import tsx test/formats/generate.ts "$@"
node_modules/.bin/biome format --write test/fixtures/formats

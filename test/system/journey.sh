#!/bin/sh
# sh test/system/journey.sh        (npm run test:system -- journey)
#
# Creates a network with a certificate authority, and runs test/system/journey.ts in it. Must run as root.
set -eu
cd "$(dirname "$0")/../.."

script=test:system downloads='--no-install-recommends openssh-server wireguard-tools wireguard-go'
. test/booted/site.sh

serve_authority
publish_roots
open_ledger "$SITE_FILES/executed"
ln -s /usr/lib/muster/node "$SITE_FILES/node" # the application and the hook use Muster's own Node
NODE_EXTRA_CA_CERTS=$SITE_FILES/root.crt node --import tsx test/system/journey.ts

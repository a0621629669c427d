#!/bin/sh
# sh test/soak/prepare.sh OPTION…        (npm run soak)
#
# Makes the soak's own network, with a certificate authority and a Debian root for its hosts. Then it starts the soak there.
set -eu
cd "$(dirname "$0")/../.."

script=soak downloads='openssh-server libfaketime wireguard-tools wireguard-go docker.io postgresql python3-psycopg2'
. test/booted/site.sh

serve_authority
publish_roots
cp "$(command -v node)" "$SITE_FILES/node"
open_ledger "$SITE_FILES/executions"
NODE_EXTRA_CA_CERTS=$SITE_FILES/root.crt node --import tsx test/soak/main.ts "$@"

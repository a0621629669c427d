#!/bin/sh
# sh test/soak/prepare.sh OPTION…        (npm run soak)
#
# Creates an isolated network with a certificate authority, and a Debian root file system for the hosts. It then runs
# the soak test in that network.
set -eu
cd "$(dirname "$0")/../.."

script=soak downloads='openssh-server libfaketime wireguard-tools wireguard-go docker.io postgresql python3-psycopg2'
. test/booted/site.sh

serve_authority
publish_roots
cp "$(command -v node)" "$SITE_FILES/node"
open_ledger "$SITE_FILES/executions"
NODE_EXTRA_CA_CERTS=$SITE_FILES/root.crt node --import tsx test/soak/main.ts "$@"

#!/bin/sh
# sh test/slow/manual.sh [DIRECTORY]        (npm run test:slow -- manual)
#
# Builds the manual's site, which fails on a dead link, and tries it in a browser. DIRECTORY gets screenshots.
set -eu
cd "$(dirname "$0")/../.."
(cd docs && npm ci --no-audit --no-fund --loglevel=error && npm run --silent build)
node --import tsx test/slow/manual.ts "$@"

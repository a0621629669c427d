#!/bin/sh
# sh test/slow/manual.sh [DIRECTORY]        (npm run test:slow -- manual)
#
# Builds the manual's website, which fails if a link is dead, and tests it in a browser. Screenshots are saved in
# DIRECTORY.
set -eu
cd "$(dirname "$0")/../.."
(cd docs && npm ci --no-audit --no-fund --loglevel=error && npm run --silent build)
node --import tsx test/slow/manual.ts "$@"

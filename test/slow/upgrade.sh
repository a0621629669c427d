#!/bin/sh
# sh test/slow/upgrade.sh [VITEST_OPTION…]        (npm run test:slow -- upgrade)
#
# Builds the commit of each format in test/formats/generate/commits.txt, and runs the tests that upgrade agents from
# those commits to the current version. Must run as root.
set -eu
cd "$(dirname "$0")/../.."

sh test/formats/generate/build.sh >/dev/null
sh scripts/alone.sh npx vitest run test/slow/previous-version.test.ts "$@"

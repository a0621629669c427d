#!/bin/sh
# sh scripts/pebble.sh
#
# Builds Pebble, the certificate authority for tests, into node_modules/.cache/pebble. Debian's Pebble is too old to
# offer renewal information or profiles. If Go is missing, the script prints instructions and exits with status 0.
set -eu
cd "$(dirname "$0")/.."

module=github.com/letsencrypt/pebble/v2/cmd/pebble@v2.10.3
prefix=$PWD/node_modules/.cache/pebble

[ "$(cat "$prefix/module" 2>/dev/null)" != "$module" ] || exit 0
if ! command -v go >/dev/null; then
  echo 'muster: Go is missing (go.dev/dl), so Pebble was not built, and the tests that order certificates will fail' >&2
  exit 0
fi
echo "muster: building $module" >&2
CGO_ENABLED=0 GOBIN=$prefix go install "$module" >&2
echo "$module" >"$prefix/module"

#!/bin/bash
# bash take-build.sh DIRECTORY COMMAND…
#
# COMMAND runs as the build user, and packs the build's output. Root only unpacks that stream, into a private directory.
set -euo pipefail
mkdir -m 700 "$1"
mkdir "$1/files"
"${@:2}" | tar -C "$1/files" -x --no-same-owner --no-same-permissions || {
  [ "${PIPESTATUS[0]}" != 137 ] || echo 'tar was killed, possibly because the host ran out of memory' >&2
  exit 1
}

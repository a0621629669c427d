#!/bin/bash
# bash take-build.sh FOLDER COMMAND…
#
# The command packs the result of a build, as the build's user. Root only reads that stream, into a folder of its own.
set -euo pipefail
mkdir -m 700 "$1"
mkdir "$1/files"
"${@:2}" | tar -C "$1/files" -x --no-same-owner --no-same-permissions

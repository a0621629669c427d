#!/bin/sh
# sh scripts/install.sh [NPM_OPTION…]        (npm run install-global)
#
# Installs the command `muster` from this clone, as a copy. Later changes of the clone do not reach it.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
npm pack --silent --pack-destination "$folder" >/dev/null
npm install --global --no-audit --no-fund --loglevel=error "$@" "$folder"/muster-*.tgz || {
  echo 'muster: the installation failed. If npm has no permission to write to its global directory, run: npm run install-global -- --prefix ~/.local' >&2
  exit 1
}
echo "muster: installed. In your application's directory, run: muster deploy"

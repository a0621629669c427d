#!/bin/sh
# sh scripts/install.sh [NPM_OPTION…]        (npm run install-global)
#
# Installs the `muster` command globally from this clone. It installs a copy, so later changes to the clone don't affect
# it.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
npm pack --silent --pack-destination "$folder" >/dev/null
npm install --global --no-audit --no-fund --loglevel=error "$@" "$folder"/muster-*.tgz || {
  echo 'muster: the installation failed. If npm has no permission to write to its global directory, run: npm run install-global -- --prefix ~/.local' >&2
  exit 1
}
echo "muster: installed. In your application's directory, run: muster deploy"

#!/bin/sh
# sh scripts/conda-parts.sh
#
# Installs the registries, orchestrators and other programs that Debian doesn't package from conda-forge into
# node_modules/.cache/conda (2 GB). The slow suite and the benchmark use them. If micromamba is missing, the script
# prints instructions and exits with status 0.
set -eu
cd "$(dirname "$0")/.."

parts='consul=1.7.3 nomad=1.11.3 kubernetes-server=1.34.3 kubernetes-client=1.34.3 traefik=3.7.1 opensearch=3.5.0 otel-tui=0.7.1 docker-compose=5.5.1'
prefix=$PWD/node_modules/.cache/conda

[ "$(cat "$prefix/parts" 2>/dev/null)" != "$parts" ] || exit 0
if ! command -v micromamba >/dev/null; then
  echo "muster: micromamba is missing (mamba.readthedocs.io). Install it, or add these programs to PATH: $parts" >&2
  exit 0
fi
echo "muster: installing $parts from conda-forge" >&2
rm -rf "$prefix"
# shellcheck disable=SC2086 # $parts is several words
micromamba create --yes --quiet --prefix "$prefix" --override-channels --channel conda-forge $parts >&2
echo "$parts" >"$prefix/parts"

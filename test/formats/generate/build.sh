#!/bin/sh
# sh test/formats/generate/build.sh [FORMAT…]
#
# Builds the commit that commits.txt names for each FORMAT (default: all), and prints the directory of each build. The
# directory contains the files of the npm package, the Debian package as muster.deb, and the archive of the Node that
# this commit installs on its hosts. Builds are cached in node_modules/.cache/commits.
set -eu
cd "$(dirname "$0")/../../.."

table=test/formats/generate/commits.txt
cache=$(realpath node_modules)/.cache/commits

# The build runs in a temporary directory, because the bundler treats every file below node_modules as a library.
build() ( # build COMMIT
  echo "muster: building commit $1"
  source=$(mktemp -d)
  fresh=$cache/$1.tmp
  trap 'rm -rf "$source" "$fresh"' EXIT
  trap 'exit 130' INT
  trap 'exit 143' TERM HUP
  git archive --output "$source/source.tar" "$1" || {
    echo "muster: this clone does not have commit $1. To get it, run: git fetch --unshallow"
    exit 1
  }
  cd "$source"
  tar -xf source.tar
  npm ci --include=dev --no-audit --no-fund --loglevel=error
  DPKG_DEB_COMPRESSOR_TYPE=none node scripts/package.mjs packages "$(dpkg --print-architecture)" >/dev/null
  rm -rf "$fresh"
  mkdir "$fresh"
  tar -xzf packages/muster-*.tgz -C "$fresh" --strip-components=1
  mv packages/*.deb "$fresh/muster.deb"
  node=$(node -p '`node-linux-${process.arch}@${require("./packaging/node.json").version}`')
  npm pack --silent --pack-destination "$fresh" "$node" >/dev/null
  mv "$fresh" "$cache/$1"
)

# shellcheck disable=SC2046 # one word for each format
[ $# -gt 0 ] || set -- $(awk '!/^#/ { print $1 }' $table)
mkdir -p "$cache"
for format; do
  commit=$(awk -v format="$format" '$1 == format { print $2 }' $table)
  [ -n "$commit" ] || { echo "muster: $table has no commit for format $format" >&2 && exit 2; }
  (
    flock 9
    [ -d "$cache/$commit" ] || build "$commit" >&2
  ) 9>"$cache/$commit.lock"
  echo "$cache/$commit"
done

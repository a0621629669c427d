#!/bin/sh
# sh test/slow/upgrade.sh [COMMIT]        (npm run test:slow -- upgrade)
#
# Builds an earlier version of the agent from Git in previous-version.tmp, and runs the tests that upgrade agents from
# that version to the current one and downgrade them again. COMMIT defaults to the newest tag, or to HEAD if there are
# no tags.
set -eu
cd "$(dirname "$0")/../.."

commit=${1:-$(git describe --tags --abbrev=0 2>/dev/null || echo HEAD)}
old=$PWD/previous-version.tmp
rm -rf "$old"
mkdir "$old"
trap 'rm -rf "$old"' EXIT
trap 'exit 130' INT
trap 'exit 143' TERM HUP

git archive "$commit" >"$old/source.tar" || {
  echo "muster: this clone does not have commit $commit; git fetch --unshallow brings it" >&2
  exit 1
}
tar -xf "$old/source.tar" -C "$old"
if cmp -s package-lock.json "$old/package-lock.json"; then
  ln -s "$PWD/node_modules" "$old/node_modules"
else
  (cd "$old" && npm ci --no-audit --no-fund --loglevel=error >&2)
fi
(cd "$old" && node scripts/build.mjs)
sh scripts/alone.sh npx vitest run test/slow/previous-version.test.ts

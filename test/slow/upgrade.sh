#!/bin/sh
# sh test/slow/upgrade.sh        (npm run test:upgrade)
#
# Builds an earlier version of the agent from git in a temporary directory, and runs the tests that replace agents of that
# version by agents of this one, and back. OLD_COMMIT names that version. Until there is a tag, the default is HEAD.
set -eu
cd "$(dirname "$0")/../.."

commit=${OLD_COMMIT:-HEAD}
old=$(mktemp -d)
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
OLD_AGENT=$old/bin/muster sh scripts/alone.sh npx vitest run test/slow/previous-version.test.ts

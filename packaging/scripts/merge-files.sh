#!/bin/bash
# bash merge-files.sh FROM TO ASIDE
#
# Moves the files in FROM into TO, which is on the same disk. Each file that they replace goes to ASIDE. Nothing of
# the application runs meanwhile, and no link is followed. After an interruption, a repeat completes the work.
set -euo pipefail
from=$1 to=$2 aside=$3 old=.muster-replaced
cd "$to"
sync -f .
# SQLite would apply the log of the replaced database to the new one.
find . -path "./${from##*/}" -prune -o -type f -regex '.*-\(wal\|shm\|journal\)' -print0 |
  while IFS= read -r -d '' log; do [ ! -f "$from/${log%-*}" ] || mv -T "$log" "$log$old"; done
cp -alT --backup=simple --suffix="$old" "$from" .
rm -rf "$from"
if [ -n "$(find . -name "*$old" -print -quit)" ]; then
  mkdir -p "$aside"
  find . -name "*$old" -print0 | tar -c --null -T - | tar -C "$aside" -x --transform "s/$old\$//"
  sync -f "$aside"
  find . -name "*$old" -delete
fi
sync -f .

#!/bin/bash
# bash copy-special-files.sh <CANDIDATES >REPLACED
#
# Runs confined, with a volume in /files and an empty directory in /copies. It copies the files that can't simply be read:
# SQLite databases, which must be consistent, into /copies/sqlite, and sparse files into /copies/sparse.tar,
# because restic 0.14 would fill their holes. The copy of a sparse database also ends up in that archive.
# Each candidate is a letter and a path, ended by NUL: d may be a database, s is sparse, and b is both.
# It prints the paths that the copies stand in for, each ended by NUL.
set -euo pipefail
cd /files
mkdir /copies/sqlite
: >/copies/sparse
: >/copies/sparse-databases

stamp_of() { stat -c '%z %i %s' -- "$1"{,-wal,-journal} 2>/dev/null || :; }

# If nothing changes during the copy, it is as good as the state after a power loss. It is also byte for byte, which
# matters for an upload that only looks like a database.
copy_unchanged() {
  local before file
  before=$(stamp_of "$1")
  sleep 0.02 # a write in the same tick of the kernel's clock would not change the stamp
  rm -f "/copies/sqlite/$1"{,-wal,-journal}
  for file in "$1"{,-wal,-journal}; do
    [ ! -f "$file" ] || cp -aT --reflink=auto "$file" "/copies/sqlite/$file" || return 1
  done
  [ "$(stamp_of "$1")" = "$before" ]
}

# The open transaction keeps each write from restarting the copy.
copy_with_sqlite() {
  rm -f "/copies/sqlite/$1"{,-wal,-journal} /copies/busy*
  sqlite3 -bail "$1" '.timeout 10000' 'BEGIN; PRAGMA schema_version' '.backup /copies/busy' </dev/null >/dev/null &&
    chown --reference="$1" /copies/busy && chmod --reference="$1" /copies/busy && mv -T /copies/busy "/copies/sqlite/$1"
}

# A writer that never releases its lock leaves only the gaps between its writes.
copy_between_writes() {
  for _ in {1..30}; do ! copy_unchanged "$1" || return 0; done
  return 1
}

is_database() {
  local header=
  [ -f "$1" ] && read -r -d '' -n 15 header 2>/dev/null <"$1" && [ "$header" = 'SQLite format 3' ]
}

while IFS= read -r -d '' candidate; do
  path=./${candidate:1}
  if [[ $candidate = [db]* ]] && is_database "$path"; then
    mkdir -p "/copies/sqlite/${path%/*}"
    copy_unchanged "$path" || copy_with_sqlite "$path" || copy_between_writes "$path" ||
      { printf 'cannot get a consistent copy of the SQLite database %q\n' "$path" >&2 && exit 1; }
    [[ $candidate = d* ]] || printf '%s\0' "$path" >>/copies/sparse-databases
    # A log that appears after the copy would not fit it, so its name is reserved even if there is none now.
    for file in "$path"{,-wal,-journal}; do
      if [ -f "$file" ] || [[ ! -e $file && ! -L $file ]]; then printf '%s\0' "$file"; fi
    done
  elif [[ $candidate = [sb]* ]]; then
    printf '%s\0' "$path" | tee -a /copies/sparse
  fi
done

# The status is 1 if a file changed while it was read, as any other file may.
tar --create --file /copies/sparse.tar --sparse --format=posix --numeric-owner --xattrs --ignore-failed-read \
  --null --no-recursion --files-from /copies/sparse -C /copies/sqlite --files-from /copies/sparse-databases || [ $? = 1 ]
cd /copies/sqlite
xargs -0r rm -f -- </copies/sparse-databases
rm -f /copies/sparse /copies/sparse-databases /copies/busy*

#!/bin/bash
# bash copy-special-files.sh <CANDIDATES >REPLACED
#
# Copies the files that a backup can't read directly. It runs under confine.sh, with a volume in /files and an empty
# directory in /copies. SQLite databases are copied to /copies/sqlite, because a backup needs a consistent copy. Sparse
# files, including the copies of sparse databases, are archived in /copies/sparse.tar, because restic 0.14 would fill in
# their holes.
#
# Each candidate on stdin is a letter followed by a path and a NUL. The letter is d for a possible database, s for a
# sparse file, or b for both. The script prints paths in the same way: d for a database's file and s for a sparse file,
# which the copies replace, and m for a database's shared memory, which needs no copy.
set -euo pipefail
cd /files
mkdir /copies/sqlite
: >/copies/sparse
: >/copies/sparse-databases

stamp_of() { stat -c '%z %i %s' -- "$1"{,-wal,-journal} 2>/dev/null || :; }

# Copies a database and its logs, and fails if they changed during the copy. A successful copy is as consistent as the
# files would be after a power loss. It is also identical byte for byte, which matters for an uploaded file that only
# looks like a database.
copy_unchanged() {
  local before file
  before=$(stamp_of "$1")
  sleep 0.02 # a write within the same kernel clock tick wouldn't change the timestamp
  rm -f "/copies/sqlite/$1"{,-wal,-journal}
  for file in "$1"{,-wal,-journal}; do
    [ ! -f "$file" ] || cp -aT --reflink=auto "$file" "/copies/sqlite/$file" || return 1
  done
  [ "$(stamp_of "$1")" = "$before" ]
}

# Copies a database with SQLite's `.backup`. Without the open transaction, every write would restart the copy.
copy_with_sqlite() {
  rm -f "/copies/sqlite/$1"{,-wal,-journal} /copies/busy*
  sqlite3 -bail "$1" '.timeout 10000' 'BEGIN; PRAGMA schema_version' '.backup /copies/busy' </dev/null >/dev/null &&
    chown --reference="$1" /copies/busy && chmod --reference="$1" /copies/busy && mv -T /copies/busy "/copies/sqlite/$1"
}

# If a writer never releases its lock, the database can only be copied between two writes, so try up to 30 times.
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
    # Report the log files as replaced even if they don't exist yet, because a log that is created later wouldn't match
    # the copy.
    for file in "$path"{,-wal,-journal}; do
      if [ -f "$file" ] || [[ ! -e $file && ! -L $file ]]; then printf 'd%s\0' "$file"; fi
    done
    printf 'm%s\0' "$path-shm"
  elif [[ $candidate = [sb]* ]]; then
    printf '%s\0' "$path" >>/copies/sparse
    printf 's%s\0' "$path"
  fi
done

# tar exits with status 1 if a file changed while it was being read. file-changes.sh then copies it again.
tar --create --file /copies/sparse.tar --sparse --format=posix --numeric-owner --xattrs --ignore-failed-read \
  --null --no-recursion --files-from /copies/sparse -C /copies/sqlite --files-from /copies/sparse-databases || [ $? = 1 ]
cd /copies/sqlite
xargs -0r rm -f -- </copies/sparse-databases
rm -f /copies/sparse /copies/sparse-databases /copies/busy*

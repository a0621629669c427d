#!/bin/bash
# bash file-changes.sh begin | check | copy [frozen] | pack | apply
#
# Finds and copies the files that changed while a live copy was made. It runs under confine.sh, with the files in /files
# and its own state in /work. All lists have a NUL after each entry, and are kept on disk, because they can be huge.
#
# begin  lists the paths on stdin, such as `files`, before the live copy
# check  prints a line if a file of the last list was changed, deleted or renamed
# copy   copies what is different from the last list to /work/files, and makes a new list
# pack   prints a tar archive of those copies, in `files`, and of `kept`, the type and path of each entry that exists
# apply  applies such an archive from stdin to the live copy in /files
set -euo pipefail
export TMPDIR=/work
cd /
TAR=(tar --numeric-owner --xattrs --blocking-factor=512)
PACK=("${TAR[@]}" --create --sparse --format=posix --null --no-recursion)
UNPACK=("${TAR[@]}" --extract --same-owner --same-permissions --warning=no-timestamp)

sorted() { sort -z --buffer-size=32M "$@"; }
# Hides the messages about files that changed or vanished while they were read, and fails if there are others.
only_races() { ! grep -vE ': (No such file or directory|Not a directory|File removed before we read it|file changed as we read it|File shrank by .*)$' /work/errors >&2; }

# Each entry is: MARK SIZE INODE CTIME TYPE PATH. The mark + is for an entry that changes when a file is merely added,
# which is a directory, or a file that was just created and is still empty. The messages about entries that vanished
# during the listing are kept in LIST.races.
list() {
  # shellcheck disable=SC2016 # a script for the inner shell
  xargs -0r sh -c 'find "$@" ! -type b,c,s \( -type d -o -empty -newerct "1 second ago" \) \
    -printf "+ %s %i %C@ %y %p\0" -o ! -type b,c,s -printf "= %s %i %C@ %y %p\0" || [ $? = 1 ]' find \
    </work/paths 2>/work/errors | sorted >"$1"
  only_races
  mv /work/errors "$1.races"
}

# Leaves out the SQLite databases, which have their own consistent copies.
without_databases() {
  { cat && sed -z 's/^/= 0 0 0 f /p' /work/databases; } | sorted -k6 | uniq -z --skip-fields=5 --unique
}

types_and_paths() { cut -z -d ' ' -f 5-; }

# The kernel only updates the timestamp of a memory-mapped file when a clean page is written to, so flush the dirty
# pages. Flush twice: a write sets the timestamp, may then wait for the journal, and only afterwards dirties its page. In
# between, let the kernel's clock advance, so that the next write gets a new timestamp.
watch_for_writes() { flush && sleep 0.02 && flush; }
flush() { xargs -0r sync --file-system </work/paths 2>/dev/null || :; }

# Deletes the entries of `files` that /work/kept doesn't list. A directory stays if something in it is listed.
prune() {
  find files -mindepth 1 -printf '%y %p\0' | sorted | comm -z -23 - /work/kept >/work/gone
  sed -zn 's/^[^d] //p' /work/gone | xargs -0r rm -f --
  sed -zn 's/^d //p' /work/gone | sorted --reverse | xargs -0r rmdir --ignore-fail-on-non-empty --
}

case $1 in
begin)
  cat >/work/paths
  mkdir /work/files
  : >/work/copied
  : >/work/databases
  list /work/last
  watch_for_writes
  ;;
check)
  cat >/work/databases
  # An entry that was deleted or renamed during the last listing is missing from it, so no comparison would notice.
  [ ! -s /work/last.races ] || exec echo changed
  list /work/now
  comm -z -23 /work/last /work/now | sed -z '/^+/d' | without_databases | sed -zn '$s/.*/changed/p'
  ;;
copy)
  list /work/now
  [ "${2:-}" = frozen ] || watch_for_writes
  comm -z -13 /work/last /work/now | without_databases | types_and_paths >/work/changed
  # A file can't be unpacked over a directory that still has the files of an earlier round.
  sed -zn 's,^[^d] ,/work/,p' /work/changed | xargs -0r rm -rf --
  cut -z -c 3- /work/changed | { "${PACK[@]}" --ignore-failed-read -T - 2>/work/errors || [ $? = 1 ]; } | "${UNPACK[@]}" -C /work
  only_races
  cat /work/changed >>/work/copied
  mv /work/now /work/last
  mv /work/now.races /work/last.races
  ;;
pack)
  cd /work
  { types_and_paths <last && sed -z 's/^/f /' databases; } | sorted --unique >kept
  # Leave out the directories that tar only created as parents, because they don't have the right owners and modes.
  sorted --unique copied | comm -z -12 - kept | cut -z -c 3- | sorted >members
  "${PACK[@]}" --ignore-failed-read kept -T members 2>errors
  only_races
  ;;
apply)
  cat >/work/changes.tar
  tar --extract --file /work/changes.tar -C /work --occurrence kept
  prune
  "${UNPACK[@]}" --file /work/changes.tar --anchored --exclude kept
  ;;
esac

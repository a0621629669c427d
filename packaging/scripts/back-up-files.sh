#!/bin/bash
# unshare --mount bash back-up-files.sh VOLUME WORK RESTIC…
#
# Makes a snapshot with the folders `files` and `sqlite`. The input lists the files that may be databases, each with a NUL.
# The application can put a link anywhere at any time. So the volume is mounted with nosymfollow, and the kernel follows none.
set -euo pipefail
export LC_ALL=C
volume=$1 work=$2
shift 2

bind() { mount --bind "$1" "$2" && mount -o "remount,bind,nodev,nosuid,$3" "$2"; }

if grep -qF " $(realpath "$volume")/" <(cut -d ' ' -f 1,5 /proc/self/mountinfo); then
  echo 'another disk is mounted in that volume. Give it a volume of its own' >&2 && exit 1
fi
mkdir -p "$work"/copies "$work"/root/{files,sqlite,usr}
for name in bin lib lib64; do ln -sfn usr/$name "$work/root/$name"; done
bind "$work/root" "$work/root" ro
cd "$work/root"
bind /usr usr ro
bind "$volume" files nosymfollow
bind ../copies sqlite nosymfollow

stamp_of() { stat -c '%Z %z %i %s' -- "files/$1"{,-wal,-journal} 2>/dev/null || :; }

# A database that nobody changes meanwhile needs no lock, and its copy is as good as after a power loss.
copy_quiet() { # copy_quiet PATH SECONDS_SINCE_THE_LAST_WRITE
  local before seconds file
  before=$(stamp_of "$1")
  while read -r seconds _; do [ $((EPOCHSECONDS - seconds)) -ge "$2" ] || return 1; done <<<"$before"
  [ "$2" != 0 ] || sleep 0.02 # a write in the same tick of the clock would not show
  rm -f "sqlite/$1"{,-wal,-journal}
  for file in "$1"{,-wal,-journal}; do
    [ ! -e "files/$file" ] || cp -aT --reflink=auto "files/$file" "sqlite/$file" || return 1
  done
  [ "$(stamp_of "$1")" = "$before" ]
}

# The open transaction keeps each write from restarting the copy. A forged journal makes SQLite delete any file, so it sees only this folder.
copy_busy() {
  local uid gid mode caps=-all,+dac_override
  rm -f "sqlite/$1"{,-wal,-journal} sqlite/.muster-copy
  read -r uid gid mode < <(stat -c '%u %g %a' -- "files/$1")
  unshare --net --pid --fork --root . setpriv --reuid "$uid" --regid "$gid" --clear-groups --no-new-privs \
    --bounding-set $caps --inh-caps $caps --ambient-caps $caps \
    env -i HOME=/ sqlite3 -bail "/files/$1" '.timeout 10000' 'BEGIN; PRAGMA schema_version' '.backup /sqlite/.muster-copy' </dev/null >/dev/null &&
    chmod "$mode" sqlite/.muster-copy && mv -T sqlite/.muster-copy "sqlite/$1"
}

# A writer that never gives its lock back leaves only the gaps between its writes.
copy_locked() {
  for _ in {1..30}; do ! copy_quiet "$1" 0 || return 0; done
  return 1
}

while IFS= read -r -d '' path; do
  header=
  read -r -d '' -n 15 header 2>/dev/null <"files/$path" || :
  [ "$header" = 'SQLite format 3' ] || continue
  copy=sqlite/$path
  mkdir -p "${copy%/*}"
  copy_quiet "$path" 2 || copy_busy "$path" || copy_locked "$path" || { echo "SQLite cannot copy $path" >&2 && exit 1; }
  # restic reads these lines as patterns with variables.
  printf '%s\0' "$PWD/files/$path"{,-wal,-shm,-journal} | sed -z 's/[][*?\\]/\\&/g; s/[$ ]/[&]/g; s/[\t-\r]/[\t-\r]/g' | tr '\0' '\n'
done >../exclude
rm -f sqlite/.muster-copy*

status=0
"$@" --exclude-file ../exclude files sqlite 2>../errors || status=$?
# The status 3 is no fault if files have only vanished meanwhile.
if [ $status = 3 ] && ! grep -qvE 'no such file|^Warning|^$' ../errors; then exit 0; fi
tail -n 5 ../errors >&2
exit $status

#!/bin/sh
# unshare --mount --pid --ipc --fork --kill-child [--net] sh confine.sh CAPABILITIES NETWORK [ro|rw SOURCE INODE TARGET]… -- COMMAND…
#
# Runs a command in a root directory that contains only the system's programs (read-only) and the given directories. The
# kernel doesn't follow symlinks in the given directories. The command can't see other processes. If NETWORK isn't
# empty, it gets the files that are needed to resolve names and to verify certificates. INODE is either empty or the
# DEVICE:INODE that SOURCE must have.
set -eu
capabilities=$1 network=$2
shift 2
umask 022

# Mount the new root over /sys, because /sys exists on every host and never contains a volume.
mount -n -t tmpfs -o mode=755,size=1m tmpfs /sys
cd /sys
mkdir dev
: >dev/null
mount -n --bind /dev/null dev/null
links=
for name in usr bin sbin lib lib64; do
  if [ -L /$name ]; then
    links="$links /$name"
  elif [ -d /$name ]; then
    mkdir $name
    mount -n --bind -o ro,nosuid,nodev /$name $name
  fi
done
# shellcheck disable=SC2086 # several paths
[ -z "$links" ] || cp -P $links .
for file in ${network:+/etc/resolv.conf /etc/hosts /etc/ssl/certs/ca-certificates.crt}; do
  [ ! -e "$file" ] || cp -L --parents "$file" .
done

while [ "$1" != -- ]; do
  mkdir -p ".$4"
  mount -n --bind -o "$1,nosuid,nodev,noexec,nosymfollow" -- "$2" ".$4"
  # Check the mount rather than the source path, because no other process can replace the mount.
  if [ -n "$3" ] && [ "$(stat -c %d:%i ".$4")" != "$3" ]; then
    echo "$2 was replaced by another directory" >&2
    exit 125
  fi
  shift 4
done

# Don't use exec. This shell has to remain PID 1 of the namespace, so that all processes in the namespace are killed
# when the caller exits.
chroot . setpriv --clear-groups --no-new-privs \
  --bounding-set "$capabilities" --inh-caps -all "$@" || exit

#!/bin/sh
# sh scripts/alone.sh command…
#
# Runs a command in isolation, so that it leaves nothing behind even if it is killed. The command gets a PID namespace,
# whose processes are all killed when it exits, and a TMPDIR on a tmpfs in a private mount namespace. It also gets its
# own loopback interface, on which all ports are free. This requires root or user namespaces. Without them, the script
# prints a warning and runs the command directly.
set -u

alone='-p -f -m -n --kill-child=KILL --mount-proc'
[ "$(id -u)" = 0 ] || alone="-U -r $alone"

# Choose a system directory to mount the tmpfs on. It must not contain the checkout, because the tmpfs would hide it.
shade=
for directory in /mnt /media /srv; do
  case $PWD/ in "$directory"/*) continue ;; esac
  [ -d "$directory" ] && shade=$directory && break
done

# shellcheck disable=SC2086 # $alone is several words
if [ -n "$shade" ] && unshare $alone sh -c 'mount -t tmpfs tmpfs "$0" && ip link set lo up' "$shade" 2>/dev/null; then
  # The shell remains PID 1 of the namespace so that it reaps orphaned processes, which Node wouldn't do.
  exec unshare $alone sh -c 'mount -t tmpfs tmpfs "$0" && ip link set lo up && TMPDIR=$0 "$@"; exit $?' "$shade" "$@"
fi
printf '%s\n' 'muster: namespaces are not available, so some processes may be left behind if this command is killed' >&2
exec "$@"

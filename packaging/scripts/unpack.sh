#!/bin/sh
# sh unpack.sh VERSION [PACKAGE…] <ARCHIVES
#
# Unpacks Muster's files into a temporary folder, and runs their install.sh. It locks that folder, and deletes it at the end.
set -eu
trap '' HUP PIPE # dpkg must finish, also without the connection

# Until the new folder is locked, another deploy would take it for a leftover.
(umask 077 && : >>/run/muster-install.lock)
exec 9</run/muster-install.lock
flock 9

# Nobody locks a folder that a power loss has left. Other deploys delete theirs at any time, so each step may fail.
for old in /var/tmp/muster.??????; do
  if [ -d "$old" ] && [ ! -L "$old" ] && [ "$(stat -c %u "$old")" = 0 ]; then flock -n "$old/." rm -rf "$old" || :; fi
done 2>/dev/null

# This folder holds space for a deploy on a full disk. The deploy makes it again.
[ "$(df -Pk /var/lib | awk 'END { print $4 }')" -gt 1048576 ] || rm -rf /var/lib/muster/apps/.ballast

folder=$(mktemp -d /var/tmp/muster.XXXXXX)
trap 'rm -rf "$folder"' EXIT
exec 8<"$folder"
flock 8
exec 9<&-
tar --no-same-owner --ignore-zeros -xzf - -C "$folder"
sh "$folder/packaging/install.sh" "$@" 8<&-

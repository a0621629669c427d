#!/bin/sh
# sh unpack.sh VERSION [PACKAGE…] <ARCHIVES
#
# Unpacks Muster's files into a temporary directory, and runs the install.sh among them. The directory is locked while
# it is in use, and deleted afterwards.
set -eu
trap '' HUP PIPE # dpkg must finish even if the SSH connection is lost

# Hold the installation lock until the new directory is locked, so that another deploy doesn't delete it as a leftover.
(umask 077 && : >>/run/muster-install.lock)
exec 9</run/muster-install.lock
flock 9

# Delete directories that a power loss left behind, which are the ones that aren't locked. Errors are ignored, because
# other deploys can delete their directories at any time.
for old in /var/tmp/muster.??????; do
  if [ -d "$old" ] && [ ! -L "$old" ] && [ "$(stat -c %u "$old")" = 0 ]; then flock -n "$old/." rm -rf "$old" || :; fi
done 2>/dev/null

# If 1 GiB or less is free, delete the ballast, which reserves disk space for this case. The deploy recreates it.
[ "$(df -Pk /var/lib | awk 'END { print $4 }')" -gt 1048576 ] || rm -rf /var/lib/muster/apps/.ballast

folder=$(mktemp -d /var/tmp/muster.XXXXXX)
trap 'rm -rf "$folder"' EXIT
exec 8<"$folder"
flock 8
exec 9<&-
tar --no-same-owner --ignore-zeros -xzf - -C "$folder"
sh "$folder/packaging/install.sh" "$@" 8<&-

#!/bin/sh
# sh install-runtime.sh FOLDER [NAME=PATH…] <ARCHIVE
#
# Unpacks an npm package into FOLDER, and creates symlinks to its programs in FOLDER/.bin. FOLDER is created atomically.
set -eu
folder=$1
shift
(umask 077 && : >>/run/muster-install.lock)
exec 9</run/muster-install.lock
flock 9
[ ! -d "$folder" ] || exec cat >/dev/null

umask 022
rm -rf "$folder.new"
mkdir -p "$folder.new/.bin"
cd "$folder.new"
tar --no-same-owner --no-same-permissions --strip-components=1 -xzf -
for link; do
  chmod +x "${link#*=}"
  ln -s "../${link#*=}" ".bin/${link%=*}"
done
chmod -R a+rX .
sync -f .
mv "$folder.new" "$folder"

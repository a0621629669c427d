#!/bin/sh
# sh link-data.sh DATA_DIR new:PATH… moved:PATH…
#
# Replaces each PATH with a symlink into DATA_DIR. This script runs as the application's user.
#
# If the symlink's target doesn't exist yet, a `new:` path is initialized with the release's files at that path. If the
# release has nothing there, the target becomes an empty directory, unless its name has a file extension. A `moved:`
# path isn't initialized, because the deploy moves the files that the application wrote to the target.
set -eu
data=$1
shift
for argument; do
  path=${argument#*:}
  kept=$data/${path%/}
  case $path in \~/*) path=$HOME${path#?} ;; esac
  mkdir -p -- "$(dirname -- "$kept")" "$(dirname -- "$path")"
  if [ -e "$kept" ] || [ "${argument%%:*}" = moved ]; then
    :
  elif [ -e "$path" ]; then
    rm -rf "$kept.muster-partial"
    cp -RpH -- "$path" "$kept.muster-partial"
    sync -f "$kept.muster-partial"
    mv -T "$kept.muster-partial" "$kept"
  else
    case ${path##*/} in ?*.*) ;; *) mkdir "$kept" ;; esac
  fi
  # shellcheck disable=SC3013 # dash has -ef
  [ "$path" -ef "$kept" ] || { rm -rf -- "${path%/}" && ln -s -- "$kept" "${path%/}"; }
done

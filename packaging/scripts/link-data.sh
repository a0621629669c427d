#!/bin/sh
# sh link-data.sh DATA_DIR new:PATH… moved:PATH…
#
# Makes each path a link into DATA_DIR. The first time, that folder gets what the release has at the path,
# unless the deploy moves written files there.
# A missing path becomes a folder, unless its name has an extension. The application's user runs this.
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
    mv -T "$kept.muster-partial" "$kept"
  else
    case ${path##*/} in ?*.*) ;; *) mkdir "$kept" ;; esac
  fi
  # shellcheck disable=SC3013 # dash has -ef
  [ "$path" -ef "$kept" ] || { rm -rf -- "${path%/}" && ln -s -- "$kept" "${path%/}"; }
done

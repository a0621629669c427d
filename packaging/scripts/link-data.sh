#!/bin/sh
# sh link-data.sh DATA_DIR PATH…
#
# Makes each path a link into DATA_DIR. The first time, that folder gets what the release has at the path.
# A missing path becomes a folder, unless its name has an extension. The application's user runs this.
set -eu
data=$1
shift
for path; do
  kept=$data/${path%/}
  mkdir -p -- "$(dirname -- "$kept")" "$(dirname -- "$path")"
  if [ -e "$kept" ]; then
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

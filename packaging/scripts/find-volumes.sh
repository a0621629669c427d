#!/bin/sh
# sh find-volumes.sh VOLUME…
#
# Prints those of Docker's volumes and of the paths that this host has. An empty folder does not count: a deploy
# makes an empty DATA_DIR, and Docker an empty folder for a missing path. It changes nothing.
has() {
  case $1 in
  /*) [ -e "$1" ] && [ -z "$(find -H "$1" -maxdepth 0 -type d -empty)" ] ;;
  *) docker volume inspect -- "$1" >/dev/null 2>&1 ;;
  esac
}

for volume; do ! has "$volume" || printf '%s\n' "$volume"; done

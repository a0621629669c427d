#!/bin/sh
# sh list-files.sh
#
# Prints the time and the path of each file below this folder, each ended by NUL. The application's user runs this.
# It leaves out empty files, and the folders whose files an application makes again.
scratch='\.?cache|te?mp|logs?|sessions|framework|__pycache__|node_modules|\.next|\.?venv'
find . -ignore_readdir_race -regextype posix-extended -type d -regex ".*/($scratch)" -prune -o \
  -type f -size +0 -printf '%T@ %P\0' 2>/dev/null
[ $? -le 1 ] # a folder can vanish meanwhile

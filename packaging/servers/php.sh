#!/bin/bash
# bash php.sh SETTINGS FOLDER DATA_FILES DATA_FOLDERS
#
# Serves an application in PHP. SETTINGS is the text of apache.conf. The last two are regular expressions for the paths in `data`.
set -eu
root=$(cd -- "$2" 2>/dev/null && pwd -P) || { echo "php: the release has no folder $2" >&2 && exit 1; }
run=$TMPDIR/php-$PORT # two instances run during a deploy
rm -rf "$run" && mkdir -p "$run"

php=$(printf '%s\n' /usr/lib/apache2/modules/libphp*.so | sort -V | tail -n 1)
printf %s "$1" >"$run/apache.conf"
export APACHE_ROOT=$root APACHE_RUN_DIR=$run APACHE_PHP=$php APACHE_DATA_FILES=$3 APACHE_DATA_FOLDERS=$4
exec /usr/sbin/apache2 -DFOREGROUND -f "$run/apache.conf"

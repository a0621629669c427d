#!/bin/bash
# bash static.sh SETTINGS FOLDER PREFIXES IMMUTABLE
#
# Serves a static site. SETTINGS is the text of nginx.conf. The last two are regular expressions: for the paths in the
# service's domains, and for the files that browsers may keep.
set -eu
root=$(cd -- "$2" 2>/dev/null && pwd -P) || { echo "static: the release has no folder $2" >&2 && exit 1; }
run=$TMPDIR/static-$PORT # two instances run during a deploy
rm -rf "$run" && mkdir -p "$run" && cd "$run"

# A site without 404.html is a single-page application, as at Cloudflare Pages: index.html answers for each page that
# has no file. So does a 200.html, if there is one.
page=/index.html
[ ! -e "$root/404.html" ] || page=/.none
[ ! -e "$root/200.html" ] || page=/200.html

printf %s "$1" >nginx.conf
printf '"~^(?:%s)(/.*)?$" $1;\n' "$3" >prefixes.conf
printf '"~%s" "public, max-age=31536000, immutable";\n' "$4" >immutable.conf
printf 'listen %s; root "%s"; set $folder "%s"; set $page %s;\n' "$PORT" "$root" "${root##*/}" $page >instance.conf
[ ! -e /proc/net/if_inet6 ] || echo "listen [::]:$PORT;" >>instance.conf
exec /usr/sbin/nginx -e stderr -p "$run" -c nginx.conf

# shellcheck shell=bash disable=SC2154 # paths.sh sets root
# bash -c "$(cat paths.sh static.sh)" static SETTINGS PREFIXES IMMUTABLE FOLDER TOP KIND:PATH…
#
# Serves a static site with nginx. SETTINGS is the content of nginx.conf. PREFIXES is a regular expression for the path
# prefixes in the service's domains, and IMMUTABLE is one for the files that browsers may cache. For the other
# arguments, see `read_paths` in paths.sh. With `spa: false`, the script is preceded by a line that sets is_multi_page.
refused_in() {
  case $1 in
  closed) echo '^' ;;
  project) echo "$SOURCES|^(?!.*($WEB_FILES|[.](json|xml|csv|md)\$))" ;;
  *) echo "$SOURCES" ;;
  esac
}

read_paths "${@:4}"
run=$TMPDIR/static-$PORT # includes the port because two instances run during a deploy
rm -rf "$run" && mkdir -p "$run" && cd "$run" || exit

# Like Cloudflare Pages, treat a site without 404.html as a single-page application, and serve index.html for every page
# that has no file. If the site has a 200.html, serve that file for such pages instead.
page=/index.html
if [ -e "$root/404.html" ] || [ -n "${is_multi_page:-}" ]; then page=/.none; fi
[ ! -e "$root/200.html" ] || page=/200.html

printf %s "$1" >nginx.conf
printf '"~^(?:%s)(/.*)?$" $1;\n' "$2" >prefixes.conf
printf '"~%s" "public, max-age=31536000, immutable";\n' "$3" >immutable.conf
while IFS= read -rd '' entry; do
  printf '"~^(?<resolved>%s)(/|\\z)" $refused_in_%s;\n' "$(pattern_of "${entry#*:}")" "${entry%%:*}"
done < <(list_paths) >paths.conf
for kind in code project public closed; do
  printf 'map $found $refused_in_%s { default 0; "~*%s" 1; }\n' $kind "$(refused_in $kind)"
done >kinds.conf
printf 'listen %s; root "%s"; set $folder "%s"; set $page %s;\n' "$PORT" "$root" "${root##*/}" $page >instance.conf
[ ! -e /proc/net/if_inet6 ] || echo "listen [::]:$PORT;" >>instance.conf
exec /usr/sbin/nginx -e stderr -p "$run" -c nginx.conf

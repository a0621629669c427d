# shellcheck shell=bash disable=SC2034 # static.sh and php.sh use the variables
# The first part of static.sh and php.sh. It decides which files are served, by their real paths.
#
# Neither nginx nor Apache can ask where a link leads. So the links are resolved at the start, and the servers follow no other.
# A path has one of these kinds, and so has all below it:
#   code        the served folder
#   project     the same, if it is the whole application: only WEB_FILES are sent
#   public      data that is sent
#   executable  data that is sent, and whose scripts run
#   closed      all else
set -eu

# These are Perl's regular expressions, for a path that begins with a slash.
HIDDEN='/\.(?!well-known(/|$))'
SCRIPTS='\.ph(ar|p|tml)$'
WEB_FILES='\.(x?html?|css|m?js|map|wasm|webmanifest|txt|pdf|zip|rss|atom|ico|svg|png|jpe?g|gif|webp|avif|woff2?|[ot]tf|eot|mp[34]|m4a|og[gv]|wav|webm|vtt)$|/(sitemap[^/]*\.xml|manifest\.json)$|/\.well-known/'
# A copy such as config.php.bak is a source, too. prism.php.js is none.
SOURCES='\.ph(p[s\d]?|tml)(?![a-z])(?![^/]*\.(html|css|js|svg|png|jpe?g)$)[^/]*$'

declare -A kinds # by real path

# read_paths FOLDER TOP KIND:PATH…
# Sets `root` and `kinds`. TOP is the application's folder. Of two equal paths, the later one counts.
read_paths() {
  local top rule real
  root=$(cd -- "$1" 2>/dev/null && pwd -P) || { echo "$0: the release has no directory $1" >&2 && exit 1; }
  top=$(realpath -- "$2")
  if [[ $root/ == "$top"/* ]]; then
    kinds[$root]=code
    [[ $(pwd -P)/ != "$root"/* ]] || kinds[$root]=project
  fi
  for rule in "${@:3}"; do
    real=$(realpath -m -- "${rule#*:}")
    # An intruder can leave a link in the place of a public folder.
    [[ $rule == closed:* || $real == */"$(realpath -ms --relative-to="$2" -- "${rule#*:}")" ]] || continue
    kinds[$real]=${rule%%:*}
  done
}

# Prints KIND:PATH and a zero byte for the root, and for each link and each path of data in it. A folder comes after all
# that is in it. The caller defines `refused_in KIND`, which prints a pattern for the files that are never served.
list_paths() {
  visit "$root" | LC_ALL=C sort -zru -t : -k 2
}

# visit PATH [REAL_FOLDER…]: the folders are those to which the links in PATH lead.
visit() {
  local path=$1 real kind other
  real=$(realpath -m -- "$path" && echo .) && real=${real%??} # a name can end with a newline
  kind=$(kind_of "$path" "$real")
  for other in "${@:3}"; do [ "$other" != "$real" ] || kind=closed; done # a loop
  printf '%s:%s\0' "$kind" "$path"
  for other in "${!kinds[@]}"; do
    [[ $other != "$real"/* || $other == "$root" ]] || printf '%s:%s\0' "${kinds[$other]}" "$path${other#"$real"}"
  done
  case $kind in
  closed) echo "$0: ${path#"$root"/} is not served, because it is a link to $real. A link that points outside the served directory works only with \"public_data\"" >&2 ;;
  code | project)
    [ -d "$path" ] || return 0
    while IFS= read -rd '' other; do visit "$other" "${@:2}" "$real"; done \
      < <(find -H "$path" -mindepth 1 -path '*/node_modules/.*' -prune -o -type l -print0)
    ;;
  esac
}

# kind_of PATH REAL_PATH. A link gives no other name to a file that is refused, or to a script.
kind_of() {
  local folder=$2 kind refused=$HIDDEN
  while [[ $folder && ! ${kinds[$folder]-} ]]; do folder=${folder%/*}; done
  kind=${kinds[${folder:-/}]-closed}
  if [ -f "$2" ]; then
    refused+="|$(refused_in "$kind")"
    [ "${1##*.}" = "${2##*.}" ] || refused+="|$SCRIPTS"
  fi
  if printf %s "${2#"$folder"}" | LC_ALL=C grep -qziP "$refused"; then echo closed; else echo "$kind"; fi
}

# Prints a pattern for exactly this text. It has no character that means something in a server's settings.
pattern_of() {
  local LC_ALL=C rest=$1
  while [[ $rest =~ ^([[:alnum:]/_-]*)([^[:alnum:]/_-])(.*)$ ]]; do
    printf '%s\\x%02x' "${BASH_REMATCH[1]}" "'${BASH_REMATCH[2]}"
    rest=${BASH_REMATCH[3]}
  done
  printf %s "$rest"
}

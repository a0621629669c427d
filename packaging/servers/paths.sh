# shellcheck shell=bash disable=SC2034 # static.sh and php.sh use the variables
# Decides which files may be served, based on their real paths. This file is prepended to static.sh and php.sh.
#
# Neither nginx nor Apache can test where a symlink points. This script therefore resolves the symlinks at startup, and
# the servers refuse to follow any others. Each path has one of these kinds, which also applies to everything below it:
#   code        the served directory
#   project     the served directory, if it contains the whole application. Only WEB_FILES are served
#   public      data that is served
#   executable  data that is served, and whose scripts are executed
#   closed      everything else, which is never served
set -eu

# These Perl-compatible regular expressions are matched against paths that begin with a slash.
HIDDEN='/\.(?!well-known(/|$))'
SCRIPTS='\.ph(ar|p|tml)$'
WEB_FILES='\.(x?html?|css|m?js|map|wasm|webmanifest|txt|pdf|zip|rss|atom|ico|svg|png|jpe?g|gif|webp|avif|woff2?|[ot]tf|eot|mp[34]|m4a|og[gv]|wav|webm|vtt)$|/(sitemap[^/]*\.xml|manifest\.json)$|/\.well-known/'
# Matches PHP source files, including copies such as config.php.bak, but not assets such as prism.php.js.
SOURCES='\.ph(p[s\d]?|tml)(?![a-z])(?![^/]*\.(html|css|js|svg|png|jpe?g)$)[^/]*$'

declare -A kinds # keyed by real path

# read_paths FOLDER TOP KIND:PATH…
# Sets `root` to the real path of FOLDER, the served directory, and fills in `kinds`. TOP is the application's root
# directory. If two rules have the same path, the later rule wins.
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
    # Skip a public path that resolves to somewhere else, because an attacker could have replaced it with a symlink.
    [[ $rule == closed:* || $real == */"$(realpath -ms --relative-to="$2" -- "${rule#*:}")" ]] || continue
    kinds[$real]=${rule%%:*}
  done
}

# Prints KIND:PATH and a NUL for the served directory, and for each symlink and data path in it. A directory is printed
# after its contents. The caller must define `refused_in KIND`, which prints a pattern for the files that are never
# served.
list_paths() {
  visit "$root" | LC_ALL=C sort -zru -t : -k 2
}

# visit PATH [REAL_DIRECTORY…]
# Prints the entries for PATH and for the symlinks and data paths below it. The other arguments are the real paths of
# the directories that were visited on the way to PATH, and are used to detect loops.
visit() {
  local path=$1 real kind other
  real=$(realpath -m -- "$path" && echo .) && real=${real%??} # the dot preserves a trailing newline in the name
  kind=$(kind_of "$path" "$real")
  for other in "${@:3}"; do [ "$other" != "$real" ] || kind=closed; done # a symlink loop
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

# kind_of PATH REAL_PATH
# Prints the kind of a path. A symlink is `closed` if it points to a refused file, or to a script with a different file
# extension, so that a symlink can't expose such a file under another name.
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

# Prints a regular expression that matches the given string literally. Special characters are hex-escaped, so that the
# result is safe to use in a server's configuration.
pattern_of() {
  local LC_ALL=C rest=$1
  while [[ $rest =~ ^([[:alnum:]/_-]*)([^[:alnum:]/_-])(.*)$ ]]; do
    printf '%s\\x%02x' "${BASH_REMATCH[1]}" "'${BASH_REMATCH[2]}"
    rest=${BASH_REMATCH[3]}
  done
  printf %s "$rest"
}

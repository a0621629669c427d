# shellcheck shell=sh
# Runs the commands in the READMEs of examples/lab exactly as written, in a copy of this repository, and compares their
# output with what the README shows. readme.awk describes the kinds of code block. Source this file after engine.sh.

repository=$PWD
lab=${files:?}/clone/examples/lab

# Provides `docker compose`. Debian 12 has only Compose 1, so Compose 2 comes from conda-forge.
install_compose() {
  prefix=$repository/node_modules/.cache/conda-compose
  if [ ! -e "$prefix/bin/docker-compose" ] && command -v micromamba >/dev/null; then
    say 'installing Compose 2 from conda-forge'
    micromamba create --yes --quiet --prefix "$prefix" --override-channels --channel conda-forge docker-compose=2
  fi
  mkdir -p "$DOCKER_CONFIG/cli-plugins"
  [ ! -e "$prefix/bin/docker-compose" ] || ln -s "$prefix/bin/docker-compose" "$DOCKER_CONFIG/cli-plugins"
  docker compose version >&2 || fail "install micromamba (mamba.readthedocs.io), or Docker's Compose plugin"
}

# follow README FROM [TO]: runs the commands between two headings. Variables that they export stay set afterward.
follow() {
  steps=$(awk -v from="$2" -v to="${3:-}" -f "$repository/test/support/readme.awk" "$lab/$1")
  cd "$lab" || exit
  eval "$steps"
  cd "$repository" || exit
}

# without_loss URL COMMAND…: sends GETs and POSTs while the command runs, and fails if any of them is lost.
without_loss() {
  url=$1
  shift
  node bin/muster prove --url "$url" --kinds close,keep-alive,post --rate 5 -- "$@" ||
    fail 'a command failed, or requests were lost'
}

# follow_without_loss URL README FROM TO: like `follow`, but fails if a request to URL is lost. It runs the calling
# script again with the argument `follow`, which the last lines of this file handle.
follow_without_loss() { without_loss "$1" sh "$0" follow "$2" "$3" "$4"; }

fail() {
  say "the lab failed: $*"
  for name in $(docker ps --all --format '{{.Names}}'); do
    say "the log of $name:"
    docker logs --tail 25 "$name" >&2 || :
  done
  exit 1
}

# --- the steps that readme.awk generates; both take COMMANDS PATTERNS OTHERS ----------------------------

run_once() {
  printf '%s' "$1" | sed 's/^/$ /'
  try_block "$@" || fail_block
  cat "$files/printed"
}

run_until_it_matches() {
  printf '%s' "$1" | sed 's/^/$ /'
  deadline=$(($(date +%s) + 180))
  until try_block "$@"; do
    [ "$(date +%s)" -lt $deadline ] || fail_block
    sleep 0.2
  done
  cat "$files/printed"
}

# Sets `problem` and fails if a command fails, or if the output differs from the README.
try_block() {
  problem='a command failed'
  # The block needs its own shell, because `set -e` has no effect inside a condition.
  sh -ec "$1 export -p >'$files/exported'" >"$files/printed" 2>&1 </dev/null || return 1
  # shellcheck disable=SC1091 # written just above
  . "$files/exported"
  printf '%s' "$2" >"$files/patterns"
  while IFS= read -r pattern; do
    problem="no line matches $pattern"
    grep -qx -e "$pattern" "$files/printed" || return 1
  done <"$files/patterns"
  problem='the output has lines that the README does not show'
  [ "$3" != refused ] || ! grep -qvx -f "$files/patterns" "$files/printed"
}

fail_block() {
  cat "$files/printed"
  fail "$problem"
}

if [ "$1" = follow ]; then
  follow "$2" "$3" "$4"
  exit
fi

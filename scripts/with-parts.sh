#!/bin/sh
# sh scripts/with-parts.sh USE[,USE…] -- command…
#
# Prepares everything that a command needs and then runs it, so that `npm run demo` and `npm test` work in a fresh
# clone. The script installs the npm packages from the lock file, builds Muster, and checks for the system packages that
# packages.txt lists for each USE. As root on Debian or Ubuntu, it installs missing system packages without starting
# their services. Otherwise it prints what to install. With CI=true, it fails if a package is still missing.
set -eu

use=${1:?usage: with-parts.sh USE[,USE…] -- command…}
shift
[ "${1:-}" != -- ] || shift
cd "$(dirname "$0")/.."

PATH=$PATH:/usr/sbin:/sbin # Debian installs haproxy and ip here, outside a regular user's PATH
export PATH
policy=/usr/sbin/policy-rc.d
policy_mark='# put here by muster: no service starts while its packages are installed'
log=
apt=

say() { printf '%s\n' "muster: $*" >&2; }

# Succeeds if a comma-separated list, such as `demo,test`, contains one of this run's USE arguments.
is_for() {
  for listed in $(echo "$1" | tr , ' '); do
    case ,$use, in *,"$listed",*) return 0 ;; esac
  done
  return 1
}

# --- node ----------------------------------------------------------------------------------------------------------

need_node() {
  command -v node >/dev/null || { say "needs Node 26 or newer, which is not in PATH"; exit 1; }
  node -e 'process.exit(parseInt(process.versions.node) >= 26 ? 0 : 1)' || {
    say "needs Node 26 or newer; this is $(node --version)"
    exit 1
  }
}

# Runs `npm ci` if a package in the lock file is missing or has a different version. Optional packages may be missing,
# because they are for other platforms.
need_modules() {
  node -e '
    const installed = require("./node_modules/.package-lock.json").packages
    const wanted = Object.entries(require("./package-lock.json").packages).filter(([path]) => path !== "")
    const isThere = ([path, { version, optional }]) => (installed[path] ? installed[path].version === version : optional)
    process.exit(wanted.every(isThere) ? 0 : 1)
  ' 2>/dev/null && return
  say 'installing node modules from the lock file'
  npm ci --include=dev --no-audit --no-fund --loglevel=error >&2
}

# A build that will be installed also needs the type declarations of `muster/ledger`.
need_build() {
  built=dist/webapp.js types=
  if is_for install; then built=dist/ledger/index.d.ts types=--types; fi
  if [ -f $built ] &&
    [ -z "$(find src scripts/build.mjs package-lock.json -newer dist/webapp.js | head -n 1)" ]; then return; fi
  say 'building'
  node scripts/build.mjs $types >&2
}

# --- system packages -------------------------------------------------------------------------------------------------

# Succeeds if a command is installed. If the argument begins with a slash, succeeds if a file matches that glob pattern.
is_there() {
  # shellcheck disable=SC2086 # the pattern is expanded
  case $1 in /*) ls -d $1 ;; *) command -v "$1" ;; esac >/dev/null 2>&1
}

# Prints the names of the packages that $use needs and that aren't installed.
missing_packages() {
  while read -r package command uses _; do
    case $package in '' | '#'*) continue ;; esac
    if is_for "$uses" && ! is_there "$command"; then printf '%s ' "$package"; fi
  done <scripts/packages.txt
}

debian() { command -v apt-get >/dev/null && [ -r /etc/debian_version ]; }

put_policy() {
  if [ -e $policy ]; then mv $policy $policy.kept-by-muster; fi
  printf '#!/bin/sh\n%s\nexit 101\n' "$policy_mark" >$policy
  chmod 755 $policy
}

# Restores the original policy-rc.d. Does nothing if the file hasn't been replaced.
restore_policy() {
  if grep -qsF "$policy_mark" $policy; then rm -f $policy; fi
  if [ -e $policy.kept-by-muster ]; then mv $policy.kept-by-muster $policy; fi
}

# Starts a background process that restores policy-rc.d even if this script is killed with SIGKILL. The process first
# waits until this script, apt-get and dpkg have exited.
watch_policy() {
  export policy policy_mark
  # shellcheck disable=SC2016
  setsid sh -c '
    while kill -0 "$1" 2>/dev/null || pgrep -x "apt-get|dpkg" >/dev/null 2>&1; do sleep 0.3; done
    if grep -qsF "$policy_mark" "$policy"; then rm -f "$policy"; fi
    if [ -e "$policy.kept-by-muster" ]; then mv "$policy.kept-by-muster" "$policy"; fi
  ' watch "$$" >/dev/null 2>&1 </dev/null &
}

clean_up() {
  if [ -n "$apt" ]; then
    kill "$apt" 2>/dev/null || :
    wait "$apt" 2>/dev/null || :
    apt=
  fi
  restore_policy
  [ -z "$log" ] || rm -f "$log"
}

apt_get() {
  DEBIAN_FRONTEND=noninteractive apt-get -q -y -o DPkg::Lock::Timeout=120 "$@" >>"$log" 2>&1 </dev/null &
  apt=$!
  if wait "$apt"; then apt=; else
    apt=
    return 1
  fi
}

# shellcheck disable=SC2086
install_packages() {
  say "installing ${1% } with apt-get; no service is started"
  log=$(mktemp)
  trap clean_up EXIT
  trap 'exit 130' INT
  trap 'exit 143' TERM HUP
  restore_policy # in case an earlier run was killed
  watch_policy
  put_policy
  apt_get update || say 'apt-get update failed; trying with the existing package lists'
  apt_get install --no-install-recommends $1 || {
    say 'apt-get install failed:'
    tail -n 15 "$log" >&2
  }
  clean_up
  log=
  trap - EXIT INT TERM HUP
}

say_what_to_install() {
  if debian; then
    say "missing: $1- install with: sudo apt-get update && sudo apt-get install --no-install-recommends $1"
  else
    say "missing: $1- install them with this system's package manager (names as on Debian; HAProxy 2.6 or newer)"
  fi
}

need_packages() {
  missing=$(missing_packages)
  [ -n "$missing" ] || return 0
  if debian && [ "$(id -u)" = 0 ]; then
    install_packages "$missing"
    missing=$(missing_packages)
    [ -n "$missing" ] || return 0
  fi
  say_what_to_install "$missing"
  if [ "${CI:-}" = true ]; then exit 1; fi
  case $use in
    demo) command -v haproxy >/dev/null || exit 1 ;;
    test) ;; # the test runner skips the tests that need these packages
    *) say 'continuing, but anything that needs these packages will fail' ;;
  esac
}

need_node
need_packages
need_modules
need_build
if is_for test && [ "$(id -u)" = 0 ]; then node scripts/runtimes.mjs; fi # only root runs the tests that deploy
if is_for system; then sh scripts/pebble.sh; fi
if is_for bench; then sh scripts/conda-parts.sh; fi
exec "$@"

#!/bin/sh
# sh test/slow/haproxy-matrix.sh [--template slots|named] [suite…]        (npm run test:slow -- haproxy-matrix)
#
# Runs the load balancer's tests and `muster demo --check` with the HAProxy of other Debian releases. By default, these
# are Debian 13 (trixie, HAProxy 3.0) and unstable (sid, 3.2). The suite `host` uses the first HAProxy in PATH.
# Each release is installed with debootstrap, which requires root, and is cached in node_modules/.cache/haproxy. Delete it
# there to get a newer version. Only HAProxy and its libraries are used from it.
# Exits with status 0 if all tests passed on every release, and no request was lost or executed twice.
set -eu
cd "$(dirname "$0")/../.."

say() { printf '%s\n' "muster: $*" >&2; }

# Run in a PID and mount namespace, as alone.sh does, so that nothing is left behind. Keep the host's network, because
# debootstrap needs it. The tests and the demo get a separate network from alone.sh.
if [ "${MUSTER_MATRIX_INSIDE:-}" = '' ]; then
  MUSTER_MATRIX_INSIDE=$(id -u)
  export MUSTER_MATRIX_INSIDE
  inside='-p -f -m --kill-child=KILL --mount-proc'
  [ "$MUSTER_MATRIX_INSIDE" = 0 ] || inside="-U -r $inside"
  # shellcheck disable=SC2086 # several words
  if unshare $inside true 2>/dev/null; then
    # The outer shell stays as the namespace's first process, so that it reaps orphaned processes.
    exec unshare $inside sh -c 'sh test/slow/haproxy-matrix.sh "$@"; exit $?' matrix "$@"
  fi
  say 'namespaces are not available, so some processes may be left behind if this command is killed'
fi

package=haproxy program=usr/sbin/haproxy script='test:slow -- haproxy-matrix' inside_id=$MUSTER_MATRIX_INSIDE
. scripts/debian-root.sh
template=slots
exec 3>&1 # lets copy_to_3 print output that is also being captured
trap 'exit 130' INT
trap 'exit 143' TERM HUP

# --- the checks for each HAProxy version -----------------------------------------------------------------------------

copy_to_3() {
  while IFS= read -r line; do
    printf '%s\n' "$line" >&3
    printf '%s\n' "$line"
  done
}

# Summarizes the `total` row of the demo's results table.
say_total() {
  printf '%s\n' "$1" | awk '$1 == "total" { print $3 " requests, lost " $4 ", doubled " $5 ", unknown " $6 }'
}

# Runs the tests and the demo with the first haproxy in PATH, and adds a line to $summary.
examine() {
  version=$(haproxy -v | sed -n 's/^HA-*Proxy version \([^ ]*\).*/\1/p')
  haproxy -v | head -n 1
  tests=passed
  sh scripts/alone.sh node_modules/.bin/vitest run src/balancer/haproxy --tagsFilter '!slow' || tests=FAILED
  output=$(sh scripts/alone.sh node bin/muster demo --check --template "$template" 2>&1 | copy_to_3)
  counts=$(say_total "$output")
  acts=FAILED
  case $output in *'
passed: '*) case $counts in *' lost 0, doubled 0, '*) acts=passed ;; esac ;; esac
  # Check that the demo used this version of HAProxy, rather than the system's.
  case $output in *", HAProxy $version
"*) ;; *) acts="FAILED, it did not run on $version" ;; esac
  summary="$summary$1: HAProxy $version: tests $tests; acts of $template $acts${counts:+: $counts}
"
}

while [ $# -gt 0 ]; do
  case $1 in
    --template) template=${2:?--template wants a name} && shift 2 ;;
    -*) say "unknown option $1" && exit 2 ;;
    *) break ;;
  esac
done
[ $# -gt 0 ] || set -- trixie sid
for suite; do
  case $suite in '' | *[!a-z0-9-]*) say "\"$suite\" is no Debian release; trixie, sid or host, say" && exit 2 ;; esac
done

summary=
path=$PATH
for suite; do
  PATH=$path
  if [ "$suite" != host ]; then
    need_root "$suite" || {
      summary="$summary$suite: FAILED, no root with HAProxy
"
      continue
    }
    PATH=$cache/$suite/${wrapper%/*}:$path
  fi
  examine "$suite"
done
printf '\n%s' "$summary"
case $summary in *FAILED*) exit 1 ;; esac

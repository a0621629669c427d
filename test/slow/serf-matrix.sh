#!/bin/sh
# sh test/slow/serf-matrix.sh [suite… [-- test…]]        (npm run test:slow -- serf-matrix)
#
# Runs the tests that involve a real Serf agent, such as the mixed clusters, with the `serf` of other Debian releases.
# The default suite is Debian 13 (trixie, Serf 0.10.1), and the suite `host` uses the `serf` installed on this machine.
# To run other tests, name them after `--`. debian-root.sh installs each release. Exits with status 0 if the tests
# passed on every release.
set -eu
cd "$(dirname "$0")/../.."

say() { printf '%s\n' "muster: $*" >&2; }

# shellcheck disable=SC2034 # read by debian-root.sh
package=serf program=usr/bin/serf script='test:slow -- serf-matrix' inside_id=$(id -u)
. scripts/debian-root.sh

suites=
while [ $# -gt 0 ]; do
  case $1 in
    --) shift && break ;;
    -*) say "unknown option $1" && exit 2 ;;
    '' | *[!a-z0-9-]*) say "\"$1\" is no Debian release; trixie, sid or host, say" && exit 2 ;;
    *) suites="$suites $1" && shift ;;
  esac
done
[ $# -gt 0 ] || set -- test/interop/*-interop.test.ts test/interop/serf-command.test.ts test/interop/better-than-serf.test.ts

summary=
path=$PATH
for suite in ${suites:-trixie}; do
  PATH=$path
  version=$(dpkg-query -W -f '${Version}' serf 2>/dev/null || echo unknown)
  if [ "$suite" != host ]; then
    need_root "$suite" || {
      summary="$summary$suite: FAILED, no root with serf
"
      continue
    }
    PATH=$cache/$suite/${wrapper%/*}:$path
    # Ask dpkg, because `serf` always reports its version as 0.8.2-dev.
    version=$(dpkg-query --admindir="$cache/$suite/var/lib/dpkg" -W -f '${Version}' serf)
  fi
  say "serf $version of $suite: $(command -v serf)"
  result=passed
  sh scripts/alone.sh node_modules/.bin/vitest run "$@" || result=FAILED
  summary="$summary$suite: serf $version: tests $result
"
done
printf '\n%s' "$summary"
case $summary in *FAILED*) exit 1 ;; esac

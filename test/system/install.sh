#!/bin/sh
# sh test/system/install.sh        (npm run test:system -- install)
#
# Installs Muster from a git URL, and from the tarball that `npm pack` makes in a fresh clone (N5). Then hides the
# source, and sends a request through HAProxy with each installation. Must run as root.
set -eu
cd "$(dirname "$0")/../.."

say() { printf '%s\n' "muster: $*" >&2; }
fail() { say "FAILED: $*" && exit 1; }

# Runs `muster up` from an installation, until a request has reached the service through HAProxy.
serve() { # serve PREFIX USER
  site=$TMPDIR/$2
  mkdir "$site"
  cat >"$site/muster.yaml" <<END
cluster: { bind: 127.0.0.1 }
balancer:
  stats: false
  frontends: { http: { bind: "127.0.0.1:8080", pool: web } }
services:
  web:
    command: node -e "http.createServer((_, response) => response.end('hello from ' + os.userInfo().username)).listen(process.env.PORT)"
    pool: web
    port: auto
END
  # Root would otherwise use this machine's /run/muster and /var/lib/muster.
  [ "$2" != root ] || printf 'run_dir: %s/run\nstate_dir: %s/state\n' "$site" "$site" >>"$site/muster.yaml"
  chown -R "$2" "$site"
  env -C "$site" -i PATH="$PATH" HOME="$site" XDG_RUNTIME_DIR="$site" \
    setpriv --reuid "$2" --regid "$(id -g "$2")" --clear-groups "$1/bin/muster" up >"$site.log" 2>&1 &
  agent=$!
  answer=$(curl -fsS --noproxy '*' --retry 120 --retry-delay 1 --retry-all-errors --retry-max-time 120 http://127.0.0.1:8080/ 2>/dev/null) || :
  kill "$agent" 2>/dev/null || :
  wait "$agent" || :
  [ "$answer" = "hello from $2" ] || fail "$1/bin/muster did not serve the request: $answer$(cat "$site.log")"
  say "$1/bin/muster served a request as $2"
}

if [ "${1:-}" = serve ]; then # in the namespaces of alone.sh
  mount -t tmpfs tmpfs "$PWD"
  cd /
  serve "$2/from-git" nobody
  serve "$2/from-tarball" root
  exit
fi

work=$(mktemp -d /var/tmp/muster-install-XXXXXX)
trap 'wait; rm -rf "$work"' EXIT
trap 'exit 130' INT
trap 'exit 143' TERM HUP
umask 022
chmod 755 "$work"
export npm_config_prefer_offline=true npm_config_audit=false npm_config_fund=false npm_config_loglevel=error

# Commit the working tree to a new repository, so that uncommitted changes are tested too.
git init --quiet --bare "$work/muster.git"
in_repository() { git --git-dir "$work/muster.git" --work-tree . -c user.name=test -c user.email=test@example.test "$@"; }
in_repository add --all
in_repository commit --quiet --no-gpg-sign --message 'The working tree'

say 'installing from a git URL, and from the tarball of a fresh clone'
npm install --global --prefix "$work/from-git" "git+file://$work/muster.git" &
from_git=$!
git clone --quiet "$work/muster.git" "$work/clone"
tarball=$(cd "$work/clone" && npm pack --silent --pack-destination "$work")
npm install --global --prefix "$work/from-tarball" "$work/$tarball"
wait "$from_git"

rm -rf "$work/muster.git" "$work/clone"
for prefix in from-git from-tarball; do
  [ -f "$work/$prefix/lib/node_modules/muster/dist/ledger/index.d.ts" ] || fail "$prefix has no complete build"
done
sh scripts/alone.sh sh test/system/install.sh serve "$work"

#!/bin/sh
# sh test/package/gallery.sh [NAME…]        (npm run test:slow -- gallery)
# sh test/package/gallery.sh -- COMMAND…    runs the command as root instead, once the machines are up
#
# Runs test/package/gallery.ts against the machines that deploy.sh boots. Those machines can reach only the registries
# that this machine uses for npm, Python, Go, Maven and Debian. Debian's Ruby packages are used in place of RubyGems.
# Requires root, micromamba, go and mvn.
set -eu
cd "$(dirname "$0")/../.."

# Tools that the laptop needs, but that Debian doesn't provide.
tools=$(realpath node_modules)/.cache/conda-gallery

# For each server in the given URLs, prints its host name, its port and its IP address in the machines' network.
servers_of() {
  node -e 'const urls = process.argv.slice(1).map(url => new URL(url))
    const hosts = urls.map(url => url.hostname)
    for (const { hostname, port, protocol } of urls) {
      const address = net.isIPv4(hostname) ? hostname : "10.0.0." + (101 + hosts.indexOf(hostname))
      console.log(hostname, port || (protocol === "https:" ? "443" : "80"), address)
    }' "$@" | sort -u
}

if [ -z "${SITE_FILES:-}" ]; then
  say() { printf '%s\n' "muster: $*" >&2; }
  package=systemd-sysv program=usr/bin/env script=test:slow inside_id=$(id -u)
  . scripts/debian-root.sh
  need_root bookworm
  debian=$(chroot "$cache/bookworm" apt-get indextargets --no-release-info --format '$(REPO_URI)' | head -n 1)
  [ -e "$tools/bin/uv" ] ||
    micromamba create --yes --quiet --prefix "$tools" --override-channels --channel conda-forge docker-compose=2 python=3.13 pip uv
  REGISTRY=$(npm config get registry) GOPROXY=$(go env GOPROXY | cut -d, -f1)
  # pip and Maven reveal their default registries only in their logs. Python packages may be downloaded from a different
  # server than the package index.
  pip_log=$("$tools/bin/pip" install -vv --dry-run --ignore-installed --report - six)
  PYTHON_INDEX=$(printf '%s\n' "$pip_log" | sed -n 's|^\* \(http.*\)/six/$|\1|p' | head -n 1)
  python_files=$(printf '%s\n' "$pip_log" | sed -n 's/^ *"url": "\(.*\)",$/\1/p')
  maven=$(mvn --batch-mode --debug --offline no:goal | sed -n 's/.*from the repositories.*(\(http[^)]*\)).*/\1/p' | head -n 1)
  # Two HAProxy processes relay connections out of the machines' isolated network, through Unix sockets.
  RELAY=$(mktemp -d)
  export RELAY REGISTRY GOPROXY PYTHON_INDEX
  servers_of "$REGISTRY" "$debian" "$PYTHON_INDEX" "$python_files" "$GOPROXY" "${maven:?mvn names no repository}" >"$RELAY/servers"
  while read -r host port address; do
    relay=$address-$port
    printf 'listen %s\n  bind unix@%s\n  timeout server 1m\n  server out %s\n' "$relay" "$RELAY/$relay" "$host:$port" >>"$RELAY/out.cfg"
    printf 'listen %s\n  bind %s\n  server out unix@%s\n' "$relay" "$address:$port" "$RELAY/$relay" >>"$RELAY/in.cfg"
  done <"$RELAY/servers"
  # mise downloads from a fake server. The stick table records which hosts have connected to that server.
  echo 'mise.example.org 8099 10.0.0.99' >>"$RELAY/servers"
  cat >>"$RELAY/in.cfg" <<END
listen mise
  bind 10.0.0.99:8099
  stick-table type ip size 10
  tcp-request connection track-sc0 src
  server out unix@$RELAY/mise
global
  stats socket $RELAY/admin level admin
END
  setpriv --pdeathsig KILL node --import tsx test/harness/mise-stand-in.ts "$RELAY/mise" 10.0.0.99:8099 >"$RELAY/mise.env" &
  setpriv --pdeathsig KILL haproxy -q -f "$RELAY/out.cfg" &
  trap 'kill $!; rm -rf "$RELAY"' EXIT
  sh test/package/deploy.sh --as-root sh test/package/gallery.sh "$@"
  exit
fi

on=$SITE_FILES/on
while read -r host _ address; do
  ip addr replace "$address/32" dev site
  for machine in lb-1 web-1 bastion; do ip -n $machine route replace "$address" dev eth0; done
  curl -fsS -d "{\"host\": \"$host.\", \"addresses\": [\"$address\"]}" http://127.0.0.1:8055/add-a
done <"$RELAY/servers"
haproxy -q -D -f "$RELAY/in.cfg"
"$SITE_FILES/laptop" "echo 'registry=$REGISTRY' >.npmrc; echo 'registry \"$REGISTRY\"' >.yarnrc"
cat /etc/ssl/certs/ca-certificates.crt >>"$SITE_FILES/root.crt"
cp /etc/ssl/certs/java/cacerts "$SITE_FILES"
mkdir "$SITE_FILES/tools" && mount --bind -o ro "$tools" "$SITE_FILES/tools"
"$SITE_FILES/laptop" "mkdir -p .docker/cli-plugins .config/uv && ln -s $SITE_FILES/tools/bin/docker-compose .docker/cli-plugins
  printf '%s\n' 'native-tls = true' 'index-url = \"$PYTHON_INDEX\"' >.config/uv/uv.toml"
# Builds inherit these environment variables through sudo.
cat >"$SITE_FILES/environment" <<END
npm_config_registry=$REGISTRY
YARN_REGISTRY=$REGISTRY
PIP_INDEX_URL=$PYTHON_INDEX
UV_DEFAULT_INDEX=$PYTHON_INDEX
GOPROXY=$GOPROXY
NODE_EXTRA_CA_CERTS=/mnt/root.crt
REQUESTS_CA_BUNDLE=/mnt/root.crt
SSL_CERT_FILE=/mnt/root.crt
MAVEN_OPTS=-Djavax.net.ssl.trustStore=/mnt/cacerts
$(cat "$RELAY/mise.env")
END
for machine in lb-1 web-1 bastion; do
  "$on" $machine "cp --remove-destination /mnt/resolv.conf /etc; echo 127.0.0.1 localhost >>/etc/hosts
    cat /mnt/environment >>/etc/environment; echo 'Defaults env_file=/etc/environment' >/etc/sudoers.d/env"
done
"$on" lb-1 'mkdir /var/lib/muster && mount -t tmpfs -o mode=755 tmpfs /var/lib/muster'

if [ "${1:-}" = -- ]; then shift; else set -- node --import tsx test/package/gallery.ts "$@"; fi
"$@"

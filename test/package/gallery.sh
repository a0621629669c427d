#!/bin/sh
# sh test/package/gallery.sh [NAME…]        (npm run test:slow -- gallery)
# sh test/package/gallery.sh -- COMMAND…    runs it instead, as root, beside the machines
#
# Runs test/package/gallery.ts on the machines of deploy.sh. They reach npm's registry and Debian's mirror here, and nothing else.
# Debian's libraries stand in for PyPI and for RubyGems. Needs to be root.
set -eu
cd "$(dirname "$0")/../.."

python_packages='python3-django python3-psycopg2 python3-dj-database-url python3-flask python3-fastapi python3-uvicorn gunicorn'

# Prints a line for each server of these URLs: its host, its port, and its address in the machines' network.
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
  # A socket file leads out of the machines' network.
  RELAY=$(mktemp -d) REGISTRY=$(npm config get registry)
  export RELAY REGISTRY
  servers_of "$REGISTRY" "$debian" >"$RELAY/servers"
  while read -r host port address; do
    relay=$address-$port
    printf 'listen %s\n  bind unix@%s\n  timeout server 1m\n  server out %s\n' "$relay" "$RELAY/$relay" "$host:$port" >>"$RELAY/out.cfg"
    printf 'listen %s\n  bind %s\n  server out unix@%s\n' "$relay" "$address:$port" "$RELAY/$relay" >>"$RELAY/in.cfg"
  done <"$RELAY/servers"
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
cp test/package/gallery/wheels.py "$SITE_FILES"
for machine in lb-1 web-1 bastion; do
  "$on" $machine "cp --remove-destination /mnt/resolv.conf /etc; echo 127.0.0.1 localhost >>/etc/hosts
    printf '[global]\nno-index = true\nfind-links = /mnt/wheels\n' >/etc/pip.conf
    printf '%s=%s\n' npm_config_registry '$REGISTRY' YARN_REGISTRY '$REGISTRY' >>/etc/environment
    echo NODE_EXTRA_CA_CERTS=/mnt/root.crt >>/etc/environment; echo 'Defaults env_file=/etc/environment' >/etc/sudoers.d/env"
done
"$on" lb-1 'mkdir /var/lib/muster && mount -t tmpfs -o mode=755 tmpfs /var/lib/muster'
"$on" bastion "apt-get install -qq -y --no-install-recommends $python_packages >log 2>&1 || { cat log; exit 1; }
  mkdir wheels && python3 /mnt/wheels.py wheels /usr/lib/python3/dist-packages && tar -c wheels" | tar -x -C "$SITE_FILES"

if [ "${1:-}" = -- ]; then shift; else set -- node --import tsx test/package/gallery.ts "$@"; fi
"$@"

#!/bin/sh
# sh test/package/gallery.sh [NAME…]        (npm run test:slow -- gallery)
# sh test/package/gallery.sh -- COMMAND…    runs it instead, as root, beside the machines
#
# Runs test/package/gallery.ts on the machines of deploy.sh. They reach npm's registry and Debian's mirror here, and nothing else.
# Debian's libraries stand in for PyPI and for rubygems.org. Needs to be root.
set -eu
cd "$(dirname "$0")/../.."

libraries='python3-django python3-psycopg2 python3-dj-database-url python3-flask python3-fastapi python3-uvicorn gunicorn'
names='registry.npmjs.org registry.yarnpkg.com deb.debian.org'

if [ -z "${SITE_FILES:-}" ]; then
  # A socket file leads out of the machines' network.
  RELAY=$(mktemp -d)
  printf 'listen %s\n  bind unix@%s\n  timeout server 1m\n  server out %s\n' npm "$RELAY/443" registry.npmjs.org:443 apt "$RELAY/80" deb.debian.org:80 >"$RELAY/out.cfg"
  printf 'listen %s\n  bind 10.0.0.101:%s\n  server out unix@%s\n' npm 443 "$RELAY/443" apt 80 "$RELAY/80" >"$RELAY/in.cfg"
  setpriv --pdeathsig KILL haproxy -q -f "$RELAY/out.cfg" &
  trap 'kill $!; rm -rf "$RELAY"' EXIT
  RELAY=$RELAY sh test/package/deploy.sh --as-root sh test/package/gallery.sh "$@"
  exit
fi

on=$SITE_FILES/on
ip addr add 10.0.0.101/24 dev site
haproxy -q -D -f "$RELAY/in.cfg"
for name in $names; do curl -fsS -d "{\"host\": \"$name.\", \"addresses\": [\"10.0.0.101\"]}" http://127.0.0.1:8055/add-a; done
cat /etc/ssl/certs/ca-certificates.crt >>"$SITE_FILES/root.crt"
cp test/package/gallery/wheels.py "$SITE_FILES"
for machine in lb-1 web-1 bastion; do
  "$on" $machine "cp --remove-destination /mnt/resolv.conf /etc; echo 127.0.0.1 localhost >>/etc/hosts
    printf '[global]\nno-index = true\nfind-links = /mnt/wheels\n' >/etc/pip.conf
    echo NODE_EXTRA_CA_CERTS=/mnt/root.crt >>/etc/environment; echo 'Defaults env_file=/etc/environment' >/etc/sudoers.d/env"
done
"$on" lb-1 'mkdir /var/lib/muster && mount -t tmpfs -o mode=755 tmpfs /var/lib/muster'
"$on" bastion "apt-get install -qq -y --no-install-recommends $libraries >log 2>&1 || { cat log; exit 1; }
  mkdir wheels && python3 /mnt/wheels.py wheels /usr/lib/python3/dist-packages && tar -c wheels" | tar -x -C "$SITE_FILES"

if [ "${1:-}" = -- ]; then shift; else set -- node --import tsx test/package/gallery.ts "$@"; fi
"$@"

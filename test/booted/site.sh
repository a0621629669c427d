# shellcheck shell=sh
# Creates a network for bare Debian machines with systemd, for the scripts that set up a site the way a person would.
# The directory $SITE_FILES is mounted on the machines as /mnt. Source this file after setting these variables:
#   script        test:slow   the npm script that starts the calling script
#   downloads     nodejs      the packages that the machines will install, besides those that Muster needs
#   with_package  yes         optional: builds the Debian package, as /mnt/muster.deb
#   SITE_DEBIAN   trixie      optional: the machines' Debian release. Default: bookworm, which is Debian 12
# This file runs the calling script again, in new namespaces. Must run as root.

say() { printf '%s\n' "muster: $*" >&2; }

if [ -z "${SITE_FILES:-}" ]; then
  [ "$(id -u)" = 0 ] || { say "only root can boot a system: sudo npm run ${script:?}" && exit 1; }
  package=systemd-sysv program=usr/bin/env inside_id=0
  . scripts/debian-root.sh
  SITE_FILES=$(mktemp -d)
  trap 'rm -rf "$SITE_FILES"' EXIT
  trap 'exit 130' INT
  trap 'exit 143' TERM HUP
  if [ "${with_package:-}" = yes ]; then
    say 'making the package'
    DPKG_DEB_COMPRESSOR_TYPE=none node scripts/package.mjs "$SITE_FILES" "$(dpkg --print-architecture)" >/dev/null
    mv "$SITE_FILES"/*.deb "$SITE_FILES/muster.deb"
  else
    sh scripts/with-parts.sh install -- true # builds Muster if necessary
  fi
  # The operator's machine has no internet access in this network, so it gets Node for the hosts from this cache.
  node=node-linux-$(node -p process.arch)
  version=$(node -p 'require("./packaging/node.json").version')
  export SITE_NODE="$PWD/node_modules/.cache/$node-$version.tgz"
  [ -e "$SITE_NODE" ] || (mkdir -p node_modules/.cache && cd node_modules/.cache && npm pack --silent "$node@$version" >/dev/null)
  release=${SITE_DEBIAN:-bookworm}
  need_root "$release"
  # The machines have no internet access, so download their packages in advance. The lock is needed because another run
  # may be using apt in the same root file system.
  needed=$(sed -En 's/ \([^)]*\)|,//g; s/^(Depends|Recommends): //p' packaging/control | xargs)
  for packages in "$needed" 'restic sqlite3' "${downloads:?}"; do
    fetch="apt-get -qq -y --download-only install $packages"
    flock "$cache/lock" chroot "$cache/$release" sh -c "$fetch || { apt-get -qq update && $fetch; }" >"$SITE_FILES/log" 2>&1 ||
      { cat "$SITE_FILES/log" >&2 && exit 1; }
  done
  export SITE_FILES SITE_ROOT="$cache/$release"
  # Everything that starts from here on is killed when the first process in these namespaces exits.
  unshare -m -n -p -f --kill-child=KILL --mount-proc sh "$0" "$@"
  exit
fi

# --- machines on one bridge; this process has a client's IP address ----------------------------------------------------

mkdir -p /run/netns
mount -t tmpfs tmpfs /run/netns
ip link set lo up
# Give the bridge its own MAC address. Otherwise it takes the address of one of its ports, and that machine's packets
# would still arrive after it is disconnected.
ip link add site address 02:00:00:00:01:00 type bridge forward_delay 0
ip addr add 10.0.0.100/24 dev site
ip link set site up

# `$on NAME COMMAND` runs a command on a machine. It also works from another terminal.
on=$SITE_FILES/on
cat >"$on" <<END
#!/bin/sh
SITE_FILES='$SITE_FILES' exec sh '$PWD/test/booted/host.sh' on "\$@"
END
chmod +x "$on"

boot() { sh test/booted/host.sh boot "$@"; } # boot NAME IP

# Destroying the namespaces isn't enough, because it would leave the machines' cgroups behind.
cut_all_power() {
  for state in "$SITE_FILES"/*.booted; do sh test/booted/host.sh cut-power "$(basename "$state" .booted)" || :; done
}
trap cut_all_power EXIT

# Copies every line that is written to /mnt/ledger into FILE. The ledger is a named pipe because /mnt is read-only.
open_ledger() { # open_ledger FILE
  mkfifo -m 666 "$SITE_FILES/ledger"
  setsid -f cat 0<>"$SITE_FILES/ledger" >"$1"
}

start=$(date +%s)
type_on() { # type_on NAME COMMAND: prints the command and its output, as a terminal would
  printf '\n[%s s] root@%s:~# %s\n' $(($(date +%s) - start)) "$1" "$2"
  "$on" "$1" "$2" 2>&1 | tee "$SITE_FILES/output" | grep -vE '^(Get|Selecting|Preparing|\(Reading|debconf|Unpacking|Setting|Processing|Created)' || :
}

# Appends the YAML on standard input to a machine's muster.yaml, and applies it. On a load balancer, the YAML replaces
# the `balancer` section that `muster init` wrote at the end of the file.
apply_on() { # apply_on NAME <YAML
  "$on" "$1" "sed -i '/^balancer:/,\$d' /etc/muster/muster.yaml && cat >>/etc/muster/muster.yaml" || return
  type_on "$1" 'muster apply && echo done' </dev/null
  [ "$(tail -n 1 "$SITE_FILES/output")" = 'done' ] || { say "muster apply FAILED on $1" && return 1; }
}

web_service() { # web_service COMMAND [PORT] [READY_HOST]: prints the YAML for an application in /srv/app
  cat <<END
services:
  web:
    command: $1
    cwd: /srv/app
    user: www-data
    port: ${2:-3000}
    pool: web
    ready:
      http: /
      ${3:+host: $3}
END
}

web_balancer() { # web_balancer [POOL_SETTINGS] [HTTPS_NAME]: prints the YAML for a load balancer with the pool web
  cat <<END
balancer:
  frontends:
    http:
      bind: ":80"
      pool: web
      ${2:+tls:
        hosts: [$2]}
  pools:
    web: { ${1:-} }
END
}

# Starts Pebble as a stand-in for Let's Encrypt, and a DNS server that resolves every domain to 10.0.0.1.
serve_authority() {
  authority=acme-v02.api.letsencrypt.org
  openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=pebble -addext subjectAltName=DNS:$authority \
    -keyout "$SITE_FILES/pebble.key" -out "$SITE_FILES/pebble.crt" 2>/dev/null
  cat >"$SITE_FILES/pebble.json" <<END
{ "pebble": { "listenAddress": "10.0.0.100:14000", "managementListenAddress": "10.0.0.100:15000", "httpPort": 80,
  "certificate": "$SITE_FILES/pebble.crt", "privateKey": "$SITE_FILES/pebble.key" } }
END
  setsid -f pebble-challtestsrv -dns01 10.0.0.100:53 -defaultIPv4 10.0.0.1 -defaultIPv6= -http01= -https01= -tlsalpn01= >/dev/null
  echo nameserver 10.0.0.100 >"$SITE_FILES/resolv.conf"
  mount --bind "$SITE_FILES/resolv.conf" /etc/resolv.conf
  PEBBLE_VA_NOSLEEP=1 setsid -f pebble -config "$SITE_FILES/pebble.json" >/dev/null
  # Pebble serves its ACME directory at /dir rather than /directory, so HAProxy rewrites the path.
  cat "$SITE_FILES/pebble.crt" "$SITE_FILES/pebble.key" >"$SITE_FILES/pebble.pem"
  cat >"$SITE_FILES/pebble.cfg" <<END
listen authority
  mode http
  bind 10.0.0.100:443 ssl crt $SITE_FILES/pebble.pem
  http-request set-path /dir if { path /directory }
  server pebble 10.0.0.100:14000 ssl verify none
END
  haproxy -q -D -f "$SITE_FILES/pebble.cfg"
}

# Starts Pebble, and makes these machines trust it and resolve Let's Encrypt's domain to it.
start_authority() { # start_authority [NAME…], by default lb-1
  serve_authority
  for machine in "${@:-lb-1}"; do
    "$on" "$machine" "echo 10.0.0.100 $authority >>/etc/hosts; cp --remove-destination /mnt/resolv.conf /etc
      systemctl set-environment NODE_EXTRA_CA_CERTS=/mnt/pebble.crt"
  done
}

# Writes root.crt, the root certificate that clients trust, and trusted.crt, which also contains the certificate of
# Pebble's API. Then makes $SITE_FILES readable by all users.
publish_roots() {
  curl -sk --retry 30 --retry-connrefused --retry-delay 1 https://10.0.0.100:15000/roots/0 >"$SITE_FILES/root.crt"
  cat "$SITE_FILES/root.crt" "$SITE_FILES/pebble.crt" >"$SITE_FILES/trusted.crt"
  chmod 755 "$SITE_FILES"
}

#!/bin/sh
# An example for acme.dns_hook (docs/guides/https.md). It changes a zone by RFC 2136, as BIND, Knot and PowerDNS allow it.
# It needs the package bind9-dnsutils. For another provider, replace `update` by a call of its API.
#
#   dns-hook.sh present|cleanup _acme-challenge.example.org. VALUE
set -eu
action=$1 name=$2 value=$3

zone=example.org
primary=ns1.example.org
key=/etc/muster/dns.key # made by tsig-keygen

update() { # update add|delete
  printf 'server %s\nupdate %s %s 60 TXT "%s"\nsend\n' $primary "$1" "$name" "$value" | nsupdate -k $key
}

if [ "$action" = cleanup ]; then
  update delete
  exit
fi

update add
deadline=$(($(date +%s) + 120))
# The authority may ask any name server of the zone.
for server in $(dig +short NS $zone @$primary); do
  until dig +short TXT "$name" "@$server" | grep -qF -e "$value"; do
    [ "$(date +%s)" -lt $deadline ] || { echo "$server does not have the record" && exit 1; }
    sleep 2
  done
done

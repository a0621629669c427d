#!/bin/sh
# A hook for balancer.failover (docs/guides/high-availability.md): points your names to the active balancer by a dynamic update
# (RFC 2136), as BIND, Knot and PowerDNS allow it. Tried with BIND 9.18.
#
#   packages: [bind9-dnsutils]
#   balancer:
#     failover:
#       hook: deploy/rfc2136.sh
#       env:
#         DNS_SERVER: ns1.example.org   # the primary
#         DNS_KEY: ${DNS_KEY}           # such as: hmac-sha256:muster c2VjcmV0…, from tsig-keygen
#         SKIP_DOMAINS: cdn.example.org # names that the hook leaves alone, if you have any
#
# A CNAME stays as it is, and must lead to another of your names. An AAAA record is changed only where there is one.
set -euf
[ "$MUSTER_ACTION" != deactivate ] || exit 0
ttl=30 port=${DNS_PORT:-53} status=0

for name in $MUSTER_DOMAINS; do
  case " ${SKIP_DOMAINS:-} " in *" $name "*) continue ;; esac
  records=$(dig -p "$port" "@$DNS_SERVER" +norecurse +noall +answer +time=2 "$name" A "$name" AAAA) ||
    { echo "$DNS_SERVER does not answer" && exit 1; }
  has() { echo "$records" | awk -v type="$1" '$4 == type { print $2, $5 }'; }
  if [ -n "$(has CNAME)" ]; then
    target=$(has CNAME | awk 'NR == 1 { print tolower($2) }')
    case " $MUSTER_DOMAINS " in *" ${target%.} "*) continue ;; esac
    [ "$MUSTER_ACTION" = check ] || continue
    echo "$name is a CNAME for $target, which would not move. Delete that record, or add the name to SKIP_DOMAINS" && exit 1
  fi
  changes=
  set_record() { # set_record TYPE ADDRESS. Without an address, the record would lead to the other balancer
    [ "$(has "$1")" = "${2:+$ttl $2}" ] || changes="${changes}update delete $name $1\n${2:+update add $name $ttl $1 $2\n}"
    [ "$MUSTER_ACTION" != check ] || [ -n "$2" ] || [ -z "$(has "$1")" ] ||
      { echo "$name has an $1 record, but this load balancer has no address of that type" && exit 1; }
  }
  set_record A "$MUSTER_PUBLIC_IPV4"
  [ -z "$(has AAAA)" ] || set_record AAAA "$MUSTER_PUBLIC_IPV6"
  # No name has this record, so a check changes nothing. But it needs the same right.
  [ "$MUSTER_ACTION" != check ] || changes="update delete $name A 0.0.0.0\n"
  [ -n "$changes" ] || continue
  # One name that fails must not hold up the others.
  printf 'server %s %s\nkey %s\n%bsend\n' "$DNS_SERVER" "$port" "$DNS_KEY" "$changes" | nsupdate -t 5 || { failed=$name status=1; }
done
[ $status = 0 ] || { echo "$DNS_SERVER refused to change $failed" && exit 1; }

#!/bin/sh
# A hook for balancer.failover (docs/guides/high-availability.md): points your names in Cloudflare's DNS to the active balancer.
# NOT TRIED at Cloudflare, only against a stand-in for its API.
#
#   packages: [curl, jq]
#   balancer:
#     failover:
#       hook: deploy/cloudflare.sh
#       env:
#         CLOUDFLARE_TOKEN: ${CLOUDFLARE_TOKEN}   # with the permission "Zone, DNS, Edit" for your zones
#         SKIP_DOMAINS: shop.customer.example     # names that the hook leaves alone, if you have any
#
# A CNAME stays as it is, and must lead to another of your names. An AAAA record is changed only where there is one.
set -euf
[ "$MUSTER_ACTION" != deactivate ] || exit 0

call() { # call METHOD PATH [JSON]: prints the response. The token is no argument, so `ps` does not show it
  response=$(echo "Authorization: Bearer $CLOUDFLARE_TOKEN" | curl -sS --max-time 10 -H @- -H 'Content-Type: application/json' \
    -X "$1" ${3:+--data "$3"} "${CLOUDFLARE_API:-https://api.cloudflare.com/client/v4}$2")
  printf %s "$response" | jq -e 'select(.success)' || { printf %s "$response" | jq -c .errors >&2 && exit 1; }
}

zones='' page=1
while :; do
  found=$(call GET "/zones?per_page=50&page=$page")
  zones="$zones $(printf %s "$found" | jq -c '.result[] | {id, name}')"
  [ $((page += 1)) -le "$(printf %s "$found" | jq .result_info.total_pages)" ] || break
done
# Each line has a zone's id, or -, and its names. A name belongs to the longest zone that ends it.
groups=$(printf %s "$zones" | jq -rs '. as $zones | (env.MUSTER_DOMAINS / " ") - ((env.SKIP_DOMAINS // "") / " ")
  | map(. as $name | {$name, zone: ([$zones[] | select(.name as $zone | ".\($name)" | endswith(".\($zone)"))] | max_by(.name | length).id // "-")})
  | group_by(.zone)[] | "\(.[0].zone) \(map(.name) | join(" "))"')

update() { # update ZONE NAMES: two requests at most, however many names the zone has
  records=$(call GET "/zones/$1/dns_records?per_page=5000")
  batch=$(printf %s "$records" | jq -c --arg names "$2" '.result as $all | ($names / " ") | map(. as $name
    | [$all[] | select(.name == $name)] as $own | select(all($own[]; .type != "CNAME"))
    | ({type: "A", content: env.MUSTER_PUBLIC_IPV4}, {type: "AAAA", content: env.MUSTER_PUBLIC_IPV6}) as $new
    | [$own[] | select(.type == $new.type)] as [$first] | [$own[] | select(.type == $new.type)][1:] as $more
    | (if $first.proxied then 1 else 60 end) as $ttl
    | if $new.content == "" then {deletes: [$first // empty, $more[] | {id}], lacks: $first.name}
      elif $first == null then {posts: [$new + {$name, $ttl} | select(.type == "A")]}
      else {patches: [$first | select(.content != $new.content or .ttl != $ttl) | {id, content: $new.content, $ttl}], deletes: [$more[] | {id}]} end)
    | {posts: map(.posts[]?), patches: map(.patches[]?), deletes: map(.deletes[]?), lacks: map(.lacks // empty)}')
  if [ "$MUSTER_ACTION" = check ]; then
    printf %s "$batch" | jq -r '.lacks[] | "\(.) has a record for an IP version in which this load balancer has no address\n" | halt_error(1)'
    printf %s "$records" | jq -r --arg names "$2" '.result[] | select(.type == "CNAME" and (.name | IN(($names / " ")[])))
      | select(.content | IN((env.MUSTER_DOMAINS / " ")[]) | not)
      | "\(.name) is a CNAME for \(.content), which would not move. Delete that record, or add the name to SKIP_DOMAINS\n" | halt_error(1)'
    # A record gets its own TTL again. That changes nothing, but a token that can only read fails.
    same=$(printf %s "$records" | jq -c '{patches: [first(.result[] | select(.type == "A")) | {id, ttl}]}')
    [ "$same" = '{"patches":[]}' ] || call POST "/zones/$1/dns_records/batch" "$same" >/dev/null
  elif printf %s "$batch" | jq -e '.posts + .patches + .deletes != []' >/dev/null; then
    call POST "/zones/$1/dns_records/batch" "$(printf %s "$batch" | jq -c 'del(.lacks)')" >/dev/null
  fi
}

# One zone that fails must not hold up the others.
jobs=
while read -r zone names; do
  case $zone in
    '') ;;
    -) [ "$MUSTER_ACTION" != check ] || { echo "the token has no zone for $names. Add that zone, or the names to SKIP_DOMAINS" && exit 1; } ;;
    *) update "$zone" "$names" </dev/null & jobs="$jobs $!" ;;
  esac
done <<END
$groups
END
status=0
for job in $jobs; do wait "$job" || status=1; done
exit $status

#!/bin/sh
# sh test/package/example-lab-second.sh        the part of containers.sh for examples/lab/docker-compose.second.yml
#
# Does what examples/lab/README.md says about a second balancer, in a copy of the example. The engine already runs, and
# has the images `muster` and `muster-haproxy`.
set -eu
shared=192.168.42.50

say() { printf '%s\n' "muster: the lab with two balancers: $*" >&2; }

fail() {
  say "$*"
  for name in ha ha2 weak; do
    docker logs --tail 30 $name && docker exec $name sh -c 'muster status; muster logs keepalived -n 30' || :
  done >&2
  exit 1
}

wait_until() { # wait_until PROBLEM COMMAND…
  problem=$1 deadline=$(($(date +%s) + 90))
  shift
  until "$@" >/dev/null 2>&1; do
    [ "$(date +%s)" -lt $deadline ] || fail "$problem"
    sleep 0.2
  done
}

compose() {
  output=$(cd "$CONTAINER_FILES/clone/examples/lab" &&
    docker-compose -f docker-compose.yml -f docker-compose.second.yml "$@" 2>&1) || fail "docker-compose $*: $output"
}

answers() { # answers IP: asks from a container of the lab
  docker exec s1 node -e "fetch('http://$1', { signal: AbortSignal.timeout(2000) }).then(r => r.text()).then(console.log)" |
    grep -q 'hello from'
}
holds() { docker exec "$1" ip -o addr show dev eth0 | grep -q " $shared/"; }
has_backup() { docker exec "$1" muster status -o json | grep -q '"backup"'; }
says() { docker exec "$1" muster doctor | grep -q "$2"; }

CLUSTER_KEY=$MUSTER_CLUSTER_ENCRYPT BALANCER_KEY=$(head -c 32 /dev/urandom | base64)
export CLUSTER_KEY BALANCER_KEY
docker rmi lab-web >/dev/null 2>&1 || : # this file must also work as the first one
compose up -d
wait_until 'the shared address does NOT answer' answers $shared
wait_until 'there is NO backup' has_backup ha
holds ha || docker exec ha2 muster move-address >&2
wait_until 'ha does NOT get the address' holds ha
wait_until 'ha2 does NOT become the backup' has_backup ha2
docker exec ha muster status >&2

say 'docker kill ha'
docker kill ha >/dev/null
wait_until 'the shared address is GONE with ha' answers $shared
docker exec ha2 muster status >&2

docker start ha >/dev/null
wait_until 'ha does NOT become the backup' has_backup ha
say 'docker stop ha2'
node bin/muster prove --url http://$shared --kinds close,keep-alive,post --rate 10 -- docker stop ha2 || fail 'requests were LOST'
holds ha || fail 'ha has NOT got the address'

say 'a balancer without NET_ADMIN'
docker run --detach --name weak --hostname weak --network lab --ip 192.168.42.44 --env MUSTER_CLUSTER_ENCRYPT \
  --env MUSTER_CLUSTER_BALANCER_KEY="$BALANCER_KEY" --env MUSTER_BALANCER_ADDRESS=$shared \
  --env MUSTER_CLUSTER_JOIN=s1 muster-haproxy >/dev/null
wait_until 'its site does NOT answer' answers 192.168.42.44
wait_until 'it does NOT say what it lacks' says weak NET_ADMIN
docker exec weak muster doctor >&2 || :
answers $shared || fail 'it DISTURBS the shared address'
docker rm --force weak >/dev/null
compose down

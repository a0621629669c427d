#!/bin/sh
# sh test/package/example-lab-scale.sh        the part of containers.sh for examples/lab/docker-compose.scale.yml
#
# Does what examples/lab/scale/README.md says, in a copy of the example. The engine already runs, and has the
# layers of all images.
set -eu
site=http://127.0.0.1:8080/

say() { printf '%s\n' "muster: the lab that scales: $*" >&2; }

fail() {
  say "$*"
  docker logs --tail 50 lab_balancer_1 >&2
  docker logs --tail 20 lab_scaler_1 >&2
  exit 1
}

containers() { docker ps --quiet --filter label=com.docker.compose.service=web; }
in_traffic() { docker exec lab_balancer_1 muster status 2>&1 | grep -cE ':3000 +ready '; }

wait_for() { # wait_for -eq|-ge NUMBER: until so many web containers run, and all get requests
  began=$(date +%s)
  until running=$(containers | wc -l) && test "$running" "$1" "$2" && [ "$(in_traffic)" = "$running" ]; do
    [ $(($(date +%s) - began)) -lt 300 ] || fail "$running web containers run, NOT $1 $2"
    sleep 1
  done
  say "$running web containers are in traffic after $(($(date +%s) - began)) s"
}

if [ "${1:-}" = acts ]; then
  node bin/muster prove mark 'more traffic'
  wrk --threads 1 --connections 20 --duration 5m --timeout 30s $site >"$CONTAINER_FILES/wrk" 2>&1 &
  client=$!
  trap 'kill -INT $client 2>/dev/null || :' EXIT
  wait_for -ge 4
  node bin/muster prove mark 'less traffic'
  kill -INT $client
  wait $client || :
  ! grep -E 'Socket errors|Non-2xx' "$CONTAINER_FILES/wrk" || fail 'wrk saw ERRORS'
  wait_for -eq 2
  exit
fi

compose() {
  output=$(cd "$CONTAINER_FILES/clone/examples/lab" && docker-compose -f docker-compose.scale.yml "$@" 2>&1) ||
    fail "docker-compose $*: $output"
}

ln -sf "${DOCKER_HOST#unix://}" /run/docker.sock # /run is this test's own
export CLUSTER_KEY="$MUSTER_CLUSTER_ENCRYPT"
compose up -d
wait_for -eq 2
until docker logs lab_scaler_1 2>&1 | grep -q 'web=2: done'; do
  [ $(($(date +%s) - began)) -lt 300 ] || fail 'the balancer has NOT called the scaler'
  sleep 1
done

# shellcheck disable=SC2046 # one word for each container
! docker inspect lab_balancer_1 $(containers) | grep -q docker.sock || fail "a container that faces visitors has Docker's SOCKET"
for number in 0 7 '2;id' ../containers/json; do
  ! docker exec lab_balancer_1 node /etc/muster/ask-scaler.js "$number" >/dev/null || fail "the scaler TAKES $number"
done

say 'docker kill of all web containers'
# shellcheck disable=SC2046 # one word for each container
docker kill $(containers) >/dev/null
wait_for -eq 2
curl -s -m 30 $site | grep -q hello || fail 'the site does NOT answer'

node bin/muster prove --url $site --kinds close,keep-alive,post --rate 5 -- sh "$0" acts
docker exec lab_balancer_1 muster history scale.command >&2
compose down
[ -z "$(docker ps --quiet)" ] || fail 'containers are LEFT after `down`'

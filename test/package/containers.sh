#!/bin/sh
# sh test/package/containers.sh        (npm run test:slow -- containers)
#
# Builds the Dockerfile's images from a copy of this clone, and checks their sizes. It then starts a load balancer and
# two web servers, and sends requests while containers start, stop, crash and freeze. Fails if a request was lost. It
# repeats this test with examples/compose and examples/swarm. Requires root.
# shellcheck disable=SC2086 # $locked is several words
set -eu
cd "$(dirname "$0")/../.."

package=base-files script=test:slow
. test/support/engine.sh

size_of() { echo $(($(docker image inspect -f '{{.Size}}' "$1") / 1000000)); }

if [ "$1" = build ]; then
  build_images
  build muster-small --network host --target muster-small "$files/clone"
  debian=$(size_of debian:bookworm-slim)
  muster=$(size_of muster)
  haproxy=$(($(size_of muster-haproxy) - muster))
  small=$(size_of muster-small)
  say "muster has $muster MB, $debian of them Debian; muster-haproxy has $haproxy MB more; muster-small has $small MB"
  [ "$muster" -le 215 ] && [ "$haproxy" -le 90 ] && [ "$small" -le 150 ] || { say 'the images are TOO LARGE' && exit 1; }
  leave_network
fi

# --- the containers; from here on, Docker has no access to outside networks ---------------------------

run() { # run NAME IMAGE COMMAND
  name=$1
  shift
  docker run --detach --network site --name "$name" --hostname "$name" --volume "$files/ledger:/ledger" \
    --env MUSTER_CLUSTER_ENCRYPT --env MUSTER_CLUSTER_JOIN=balancer "$@" >/dev/null
}

wait_for() { # wait_for NAME: waits until a request reaches this web server
  for _ in $(seq 300); do
    [ "$(curl -s -m 5 "$SITE")" != "$1" ] || return 0
    sleep 0.1
  done
  say "$1 gets NO requests"
  docker exec balancer muster status >&2
  return 1
}

act() { # act COMMAND: starts a new row in the results of `muster prove`, and runs the command
  say "$*"
  node bin/muster prove mark "$*"
  "$@" >/dev/null
}

if [ "$1" = acts ]; then
  act run web-3 application-small
  wait_for web-3
  act docker stop web-1
  status=$(docker inspect -f '{{.State.ExitCode}}' web-1)
  [ "$status" = 0 ] || { say "web-1 ended with status $status: it was KILLED" && exit 1; }
  act docker start web-1
  wait_for web-1
  node bin/muster prove kill-begins
  act docker kill web-2
  node bin/muster prove kill-ends
  act docker pause web-3
  sleep 5
  act docker unpause web-3
  wait_for web-3
  exit
fi

# Runs a part of this script while `muster prove` and `wrk` send requests.
under_load() { # under_load PART OPTIONS
  part=$1
  shift
  wrk --threads 1 --connections 2 --duration 10m --timeout 10s "$SITE" >"$files/wrk" 2>&1 &
  client=$!
  node bin/muster prove --url "$SITE" "$@" -- sh "$0" "$part" || {
    say 'a command failed, or requests were LOST'
    tail -n 50 "$files/output"
    exit 1
  }
  kill -INT $client
  wait $client || :
  grep 'requests in' "$files/wrk"
  ! grep -E 'Socket errors|Non-2xx' "$files/wrk" || { say 'wrk saw ERRORS' && exit 1; }
}

compose() { # compose COMMAND: runs docker-compose in a copy of the example
  docker-compose --project-directory "$files/clone/examples/compose" \
    --file "$files/clone/examples/compose/docker-compose.yml" "$@" >"$files/output" 2>&1 || {
    tail -n 20 "$files/output" >&2
    return 1
  }
}

if [ "$1" = compose ]; then
  act compose up --detach --scale web=5
  sleep 3
  act compose up --detach --scale web=2
  sed -i 's/hello/good morning/' "$files/clone/examples/compose/web/app.js"
  act compose up --detach --build --scale web=2
  until curl -s "$SITE" | grep -q morning; do sleep 0.5; done
  act docker run --detach --network compose_default --name one-more --env MUSTER_CLUSTER_ENCRYPT \
    --env MUSTER_CLUSTER_JOIN=balancer compose_web
  act docker restart compose_web_1
  act docker kill compose_web_2
  act docker pause one-more
  sleep 5
  act docker unpause one-more
  act docker stop one-more
  exit
fi

start_offline_engine
docker network create site >/dev/null
MUSTER_CLUSTER_ENCRYPT=$(node bin/muster keygen)
export MUSTER_CLUSTER_ENCRYPT

mkdir "$files/application"
mkdir --mode 777 "$files/ledger" # the ids of all POSTs that the application has executed
: >"$files/ledger/executed" && chmod 666 "$files/ledger/executed"
cat >"$files/application/index.js" <<'END'
const name = require('os').hostname()
require('http').createServer((request, response) => {
  const id = request.headers['x-ledger-id']
  if (request.method === 'POST') require('fs').appendFileSync('/ledger/executed', `${id}\n`)
  setTimeout(() => response.end(name), 50)
}).listen(3000, () => console.log('the application listens'))
END
application='COPY index.js /app/
CMD ["node", "/app"]'
printf 'FROM muster\n%s\n' "$application" >"$files/application/Dockerfile"
printf 'FROM muster-small\n%s\n' "$application" >"$files/application/small"
{ # add the agent to an image that already has its own Node.js
  echo 'FROM node:26-bookworm-slim'
  sed -n '/^COPY --from=build/,/^$/{s/=build/=muster/;p}' Dockerfile
  echo "$application"
} >"$files/application/on-node"
build application "$files/application"
build application-small --file "$files/application/small" "$files/application"
build application-on-node --file "$files/application/on-node" "$files/application"

say 'starting a balancer and two web servers'
locked='--read-only --tmpfs /tmp --cap-drop ALL --user 4321'
run balancer $locked --env MUSTER_CLUSTER_JOIN= muster-haproxy
run web-1 $locked --env MUSTER_LOG_FORMAT=json application
run web-2 --user 1000 application-on-node
run broken muster sh -c 'exit 1'
SITE=http://$(docker inspect -f '{{.NetworkSettings.Networks.site.IPAddress}}' balancer)/
export SITE
wait_for web-1
wait_for web-2
under_load acts --kinds close,keep-alive,post --ledger "$files/ledger/executed"

is_healthy() { docker exec "$1" /bin/sh -c "$(docker inspect -f '{{index .Config.Healthcheck.Test 1}}' "$1")"; }
is_healthy balancer || { say 'the balancer is UNHEALTHY because of others' && exit 1; }
is_healthy web-1 && is_healthy web-3 || { say 'a web server is UNHEALTHY' && exit 1; }
! is_healthy broken || { say 'a container whose command fails is HEALTHY' && exit 1; }

plain=$(docker logs web-1 2>&1 | grep -v '^{.*}$' | sort -u)
[ "$plain" = 'the application listens' ] || { say "these lines of a log are NOT JSON: $plain" && exit 1; }

! curl -s -m 5 "${SITE%/}:1936" >/dev/null || { say 'the statistics page is OPEN to the network' && exit 1; }

say 'a container without Muster gets the address of a removed one'
address_of() { docker inspect -f '{{.NetworkSettings.Networks.site.IPAddress}}' "$1"; }
address=$(address_of web-3)
docker rm --force web-2 >/dev/null # it was killed, so it has no IP address
docker run --detach --network none --name stranger --hostname stranger --entrypoint node application /app >/dev/null
docker network disconnect none stranger
docker rm --force web-3 >/dev/null
for _ in 1 2 3; do # a container gets the lowest free address
  docker network connect site stranger
  [ "$(address_of stranger)" != "$address" ] || break
  docker network disconnect site stranger
  docker run --detach --network site --entrypoint sleep muster 600 >/dev/null
done
[ "$(address_of stranger)" = "$address" ] || { say 'the stranger has NOT got the address' && exit 1; }
for _ in $(seq 60); do
  ! docker exec balancer muster status | grep -E 'web-3.* maint ' >/dev/null || break
  sleep 0.5
done
for _ in $(seq 50); do
  [ "$(curl -s -m 5 "$SITE")" = web-1 ] || { say 'the STRANGER gets requests' && exit 1; }
  sleep 0.2
done

say 'starting examples/compose'
docker ps --quiet | xargs docker rm --force >/dev/null
forget_images
! compose config 2>/dev/null || { say 'examples/compose starts WITHOUT a cluster key' && exit 1; }
echo "CLUSTER_KEY=$MUSTER_CLUSTER_ENCRYPT" >"$files/clone/examples/compose/.env"
compose build
compose up --detach --scale web=2
SITE=http://127.0.0.1:8080/
until curl -s -m 5 "$SITE" | grep -q hello; do sleep 0.5; done
under_load compose
compose down

say 'starting examples/swarm'
docker tag earlier-muster-haproxy muster-haproxy
sh test/package/example-swarm.sh || { say 'examples/swarm does NOT work, or requests were LOST' && exit 1; }
say 'the images work, and no request was lost'

#!/bin/sh
# sh test/package/example-lab-logs.sh        the part of containers.sh for examples/lab/docker-compose.logs.yml
#
# Does what examples/lab/README.md says about logs, in a copy of the example. The engine already runs, and has the
# layers of all images.
set -eu

fail() {
  printf '%s\n' "muster: the lab with logs: $*" >&2
  docker exec logs tail -n 30 /logs/all.log >&2 || :
  docker logs --tail 30 ha >&2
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
    docker-compose -f docker-compose.yml -f docker-compose.logs.yml "$@" 2>&1) || fail "docker-compose $*: $output"
}

answers() { curl -s -m 5 http://localhost/ | grep -q "hello from $1"; }
has() { docker exec logs grep -q -- "$1" /logs/all.log; }

compose up -d
wait_until 's1 gets NO requests' answers s1
wait_until 'the requests are NOT in the log' has ' ha-.* haproxy: .*GET .* 200 '

docker run -d --rm --network lab --name s3 --hostname s3 -e MUSTER_LOG_SHIP_SYSLOG=relp://logs:2514 lab-web >/dev/null
wait_until 's3 gets NO requests' answers s3
docker stop s3 >/dev/null
wait_until 'the LAST line of a removed container is missing' has ' s3-.* web: the application has ended'

docker stop logs >/dev/null
curl -s -m 5 http://localhost/meanwhile >/dev/null
docker start logs >/dev/null
wait_until 'a request from the time without rsyslog is MISSING' has /meanwhile
docker exec logs grep -E 'meanwhile|has ended' /logs/all.log >&2
compose down --volumes

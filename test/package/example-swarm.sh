#!/bin/sh
# sh test/package/example-swarm.sh        the part of containers.sh for examples/swarm
#
# Runs the commands in examples/swarm/README.md, and checks that the results match the README. The Docker daemon that is
# already running is the first node, and has the `muster-haproxy` image. The second node gets its own network namespace.
set -eu
example=$CONTAINER_FILES/clone/examples/swarm
second=$CONTAINER_FILES/second
site=http://10.200.0.1

on_second() { docker --host "unix://$second/socket" "$@"; }
answers() { for _ in $(seq 12); do curl -s -m 5 $site; done | sort -u; }
greetings() { answers | cut -d ' ' -f 1 | uniq -c | xargs; }
replicas() { docker service ls --filter name=site_web --format '{{.Replicas}}'; }
tasks_on_second() { on_second ps --quiet | wc -l; }
status() { docker exec "$(docker ps -q -f name=site_balancer)" muster status; }

shows() { # shows COMMAND PATTERN: waits until a line of the command's output matches the pattern
  for _ in $(seq 300); do
    ! $1 2>/dev/null | grep -q -- "$2" || return 0
    sleep 0.5
  done
  printf '%s\n' "muster: the swarm: $1 does NOT show $2, but: $($1)" >&2
  docker stack ps --no-trunc site >&2
  docker service logs --tail 50 site_balancer >&2
  exit 1
}

act() { # act COMMAND: starts a new row in the results of `muster prove`, and runs the command
  node bin/muster prove mark "$*"
  "$@" >/dev/null
}

if [ "${1:-}" = acts ]; then
  act docker service update --env-add GREETING=welcome site_web
  shows greetings '^2 welcome$'

  node bin/muster prove mark wrk
  wrk --threads 1 --connections 40 --duration 5m --timeout 30s $site >"$second/wrk" &
  client=$!
  shows replicas '^6/6$'
  kill -INT $client
  wait $client || :
  ! grep -E 'Socket errors|Non-2xx' "$second/wrk" || exit 1
  node bin/muster prove mark 'wrk has ended'
  shows replicas '^2/2$'

  act docker node update --availability drain "$(on_second info --format '{{.Swarm.NodeID}}')"
  shows tasks_on_second '^0$'
  shows greetings '^2 welcome$'
  exit
fi

mkdir "$second"
: >"$second/net"
unshare --net="$second/net" ip link set lo up
ip link add node2 type veth peer name node1 netns "$second/net"
ip addr add 10.200.0.1/24 dev node2
ip link set node2 up
nsenter --net="$second/net" sh -ec 'ip addr add 10.200.0.2/24 dev node1; ip link set node1 up'
nsenter --net="$second/net" unshare -m sh -ec 'mount -t tmpfs tmpfs /run/docker; exec "$@"' sh \
  dockerd --host "unix://$second/socket" --data-root "$second/data" --exec-root "$second/exec" \
  --pidfile "$second/pid" --cgroup-parent "/muster-${CONTAINER_FILES##*.}-second" >"$second/log" 2>&1 &
shows 'on_second version' Server
ln -sf "$CONTAINER_FILES/socket" /var/run/docker.sock # containers.sh has its own private /run

{
  docker swarm init --advertise-addr 10.200.0.1
  on_second swarm join --token "$(docker swarm join-token --quiet worker)" 10.200.0.1
  docker build --tag site-web "$example/web"
  docker save site-web | on_second load
  docker stack deploy --resolve-image never --compose-file "$example/stack.yml" site
} >/dev/null
shows greetings '^2 hello$'
shows tasks_on_second '^[12]$'
shows status 'site_web\.1\.'
node bin/muster prove --url $site --kinds close,keep-alive,post --rate 10 -- sh "$0" acts
status
docker stack rm site >/dev/null

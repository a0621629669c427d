#!/bin/sh
# sh test/system/lab.sh        (npm run test:system -- lab)
#
# Builds Muster's images, runs the commands of examples/lab/README.md in a copy of the example, and checks that one sees
# what it says. Needs to be root.
set -eu
cd "$(dirname "$0")/../.."

package=systemd-sysv script=test:system # the journey has the same root, so it is made only once
. test/support/engine.sh

if [ "$1" = build ]; then
  build_images
  leave_network
fi

example=$files/clone/examples/lab

site() { curl -s -m 5 http://localhost; }
statistics() { curl -s -m 5 http://localhost:1936; }
configuration() { docker exec ha cat /var/lib/muster/haproxy.cfg; }
handler_lines() { docker exec ha cat /var/log/members.log; }
application_log() { docker logs s1 2>&1; }
admin_socket() { # as `nc localhost 9999`
  node -e 'require("net").connect(9999, "localhost").end("show servers state\n").pipe(process.stdout)'
}

fail() {
  say "the lab: $*"
  docker logs --tail 50 ha >&2
  exit 1
}

shows() { # shows COMMAND TEXT: waits until the output has this text
  deadline=$(($(date +%s) + 120))
  while [ "$(date +%s)" -lt $deadline ]; do
    ! $1 2>/dev/null | grep -q -- "$2" || return 0
    sleep 0.1
  done
  fail "$1 does NOT show $2"
}

hides() { # hides COMMAND TEXT: waits until the command works, and its output lacks this text
  deadline=$(($(date +%s) + 120))
  while [ "$(date +%s)" -lt $deadline ]; do
    ! output=$($1 2>/dev/null) || echo "$output" | grep -q -- "$2" || return 0
    sleep 0.1
  done
  fail "$1 STILL shows $2"
}

shows_server() { # shows_server NAME ADDRESS
  shows site "hello from $1"
  shows statistics ">$1-"
  shows configuration "server $1-.... $2:3000"
  shows admin_socket " $1-.... $2 "
  shows handler_lines "member-join $1-.... $2"
}

if [ "$1" = acts ]; then
  node bin/muster prove mark 'docker run s3'
  docker run -d --rm --network lab --name s3 --hostname s3 lab-web >/dev/null
  address=$(docker inspect -f '{{.NetworkSettings.Networks.lab.IPAddress}}' s3)
  shows_server s3 "$address"

  node bin/muster prove mark 'docker stop s3'
  docker stop s3 >/dev/null
  hides statistics '>s3-'
  hides configuration 'server s3-'
  shows handler_lines "member-leave s3-.... $address"

  node bin/muster prove mark 'muster restart web'
  docker exec s1 muster restart web >/dev/null 2>&1
  shows application_log 'the application has ended'
  exit
fi

compose() {
  output=$(cd "$example" && docker-compose "$@" 2>&1) || fail "docker-compose $*: $output"
}

say 'starting examples/lab'
start_offline_engine
forget_images
compose build muster muster-haproxy
compose up -d
shows_server s1 192.168.42.11
shows_server s2 192.168.42.22
shows 'curl -s http://localhost:4000' 'hello from s1'
shows 'curl -s http://localhost:4001' 'hello from s2'
[ "$(docker port ha 9999)" = 127.0.0.1:9999 ] || fail 'other machines can REACH the admin socket'
node bin/muster prove --url http://localhost --kinds close,keep-alive,post --rate 10 -- sh "$0" acts ||
  fail 'a command failed, or requests were LOST'

say 'starting the servers before the balancer'
compose down
compose up -d s1 s2
compose up -d ha
shows_server s1 192.168.42.11
shows_server s2 192.168.42.22
say 'the lab works, and no request was lost'

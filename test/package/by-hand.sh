#!/bin/sh
# sh test/package/by-hand.sh        (npm run test:slow -- by-hand)
#
# Sets up a site by hand on two bare Debian 12 machines, and prints what an operator would see. It then adds a second
# server, and a load balancer that was already running its own HAProxy. Finally, it restarts all of them under load, and
# fails if a request was lost. Requires root.
set -eu
cd "$(dirname "$0")/../.."

script=test:slow with_package=yes downloads=nodejs
. test/booted/site.sh

say 'booting four machines'
boot lb-1 10.0.0.1
boot web-1 10.0.0.2
boot web-2 10.0.0.3
boot lb-2 10.0.0.4
start_authority

for server in web-1 web-2; do
  "$on" $server "mkdir -p /srv/app && cat >/srv/app/app.js" <<'END'
const server = require('http').createServer((request, response) => response.end('hello\n'))
setTimeout(() => server.listen(process.env.PORT), 6000) // so slow that each restart overlaps with the next step
END
done

start=$(date +%s)
type_on lb-1 'apt-get install -q -y /mnt/muster.deb'
type_on lb-1 'muster init --balancer'
join=$(grep -m 1 '^echo .* muster init --join' "$SITE_FILES/output")
balancer_key=$(grep -m 1 '^echo .* --balancer' "$SITE_FILES/output" | cut -d ' ' -f 3)
web_balancer '' example.org | apply_on lb-1
type_on web-1 'apt-get install -q -y /mnt/muster.deb'
type_on web-1 'apt-get install -q -y nodejs'
type_on web-1 "$join"
web_service 'node app.js' | apply_on web-1
printf '\n[%s s] visitor$ curl https://example.org/\n' $(($(date +%s) - start))
curl -sSk https://10.0.0.100:15000/roots/0 >"$SITE_FILES/root.crt"
curl -sS -m 10 --cacert "$SITE_FILES/root.crt" https://example.org/ | tee "$SITE_FILES/response"
[ "$(cat "$SITE_FILES/response")" = hello ] || { say 'the site does NOT answer' && exit 1; }
! curl -s -m 10 http://10.0.0.2:3000/ || { say "the application's port is OPEN" && exit 1; }

# --- common follow-up tasks, under load --------------------------------------------------------------------------------

under_load() { # under_load IP NAME COMMAND: sends requests to a load balancer while the command runs
  printf '\nunder load: root@%s:~# %s\n' "$2" "$3"
  node bin/muster prove --url "http://$1/" --kinds close,keep-alive --tail 4s -- "$on" "$2" "$3" || {
    for machine in lb-1 lb-2 web-1 web-2; do
      type_on $machine 'muster doctor; pgrep -a haproxy; journalctl -q -o short-precise --since -30s -u muster -u haproxy | grep -v GET | tail -n 25'
    done
    say 'the command failed, or requests were LOST' && exit 1
  }
}

ready='for _ in $(seq 30); do muster doctor && exit; sleep 1; done; exit 1'
restart="systemctl restart muster; $ready"
"$on" web-1 "sed -i 's/port: 3000.*/port: auto/' /etc/muster/muster.yaml && muster apply"
under_load 10.0.0.1 web-1 'muster restart web'
under_load 10.0.0.1 lb-1 "$restart"
under_load 10.0.0.1 web-1 "$restart"

"$on" web-2 "apt-get install -q -y /mnt/muster.deb nodejs >/dev/null && $join"
web_service 'node app.js' | apply_on web-2

# --- a load balancer that already runs its own HAProxy -----------------------------------------------------------------

# That HAProxy's host isn't a cluster member yet, so web-2's firewall must explicitly allow it.
"$on" web-2 "sed -i '/^firewall:/a\  allow: 10.0.0.4' /etc/muster/muster.yaml && muster apply"
"$on" lb-2 'apt-get install -q -y /mnt/muster.deb >/dev/null && cat >/etc/haproxy/haproxy.cfg && systemctl restart haproxy' <<'END'
global
  log stdout format raw local0
  chroot /var/lib/haproxy
  user haproxy
  group haproxy
defaults
  mode http
  log global
  option httplog
  option idle-close-on-response # otherwise each reload of any HAProxy can lose a request on a kept connection
  option redispatch 1
  retry-on conn-failure empty-response
  timeout connect 5s
  timeout client 50s
  timeout server 50s
frontend www
  bind :80
  default_backend web
backend web
  option httpchk GET /
  server old 10.0.0.3:3000 check
END
"$on" lb-1 'muster keys --rotate'
# lb-2 also needs the balancer key. Otherwise lb-1 warns after 20 s that it cannot share certificates, and
# `muster doctor` then fails on both load balancers.
"$on" lb-1 "muster keys --list | cut -d ' ' -f 1; echo $balancer_key" | "$on" lb-2 'umask 077; cat >cluster.key'

take_over() { # take_over OPTIONS: imports haproxy.cfg, and runs the commands that the import prints
  type_on lb-2 "muster import /etc/haproxy/haproxy.cfg $1"
  commands=$(sed -n '/^Next/,/^$/s/^  //p' "$SITE_FILES/output")
  under_load 10.0.0.4 lb-2 "$commands
$ready"
  request=request-$(date +%s)
  curl -sS "http://10.0.0.4/$request"
  sleep 1
  "$on" lb-2 "muster logs access -n 5 | grep -q $request" || { say 'a request is MISSING in the log' && exit 1; }
}

take_over "--join 10.0.0.1 --key-file cluster.key"
for balancer in 10.0.0.1 10.0.0.4; do # restart all agents at the same time
  restarts=
  for other in lb-1 web-1 web-2; do
    "$on" $other 'sleep 1; systemctl restart muster' &
    restarts="$restarts $!"
  done
  under_load $balancer lb-2 "sleep 1; $restart"
  # shellcheck disable=SC2086 # several words
  wait $restarts
done

# web-2's agent restarts its application after `systemctl restart` has returned. Wait for the application, because it is
# the only server in the old haproxy.cfg.
"$on" web-2 'for _ in $(seq 180); do muster status | grep -E "^web +ready +[0-9]+ +web-2:3000 *$" && exit; sleep 0.5; done; exit 1'
"$on" lb-2 'for _ in $(seq 60); do muster status | grep -E "web-2 +10.0.0.3:3000 +ready" && exit; sleep 0.5; done; exit 1'
under_load 10.0.0.4 lb-2 'sysctl -q net.ipv4.tcp_migrate_req=1 || exit
systemctl unmask haproxy; systemctl start haproxy; systemctl disable --now muster'
"$on" lb-2 "sed -i '/bind :80/a\  http-response set-header new-line yes' /etc/haproxy/haproxy.cfg"
take_over --force
curl -sSI http://10.0.0.4/ | grep -q new-line || { say 'a later change of haproxy.cfg was IGNORED' && exit 1; }
"$on" lb-2 'systemctl is-enabled muster && ls /etc/muster/muster.yaml.old /etc/muster/haproxy.cfg.hbs.old'
say 'the site works, and lost no request'

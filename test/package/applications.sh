#!/bin/sh
# sh test/package/applications.sh [express django rack grpc intruder]        (npm run test:slow -- applications)
#
# Sets up each program in test/package/applications by hand on bare Debian 12 machines, and deploys a new version under
# load. Fails if a request was lost or executed twice. Finally, the application's user tries to escalate its privileges.
# Requires root.
set -eu
cd "$(dirname "$0")/../.."

script=test:slow with_package=yes downloads='nodejs gunicorn python3-django puma ruby-rack python3-grpcio curl iproute2'
. test/booted/site.sh

fail() {
  for machine in lb-1 web-1 web-2; do
    type_on $machine 'muster status; muster logs -n 15; journalctl -q -o short-precise -n 25 -u muster'
  done
  say "$*" && exit 1
}

root_of() { echo "/proc/$(sh test/booted/host.sh pid "$1")/root"; } # root_of NAME: prints a machine's root directory

init() { # init NAME COMMAND
  type_on "$1" "$2 --force && echo done"
  [ "$(tail -n 1 "$SITE_FILES/output")" = 'done' ] || fail 'muster init FAILED'
}

new_site() { # new_site PROGRAM SERVERS BALANCER_YAML SERVER_YAML
  for machine in lb-1 web-1 web-2; do
    "$on" $machine "systemctl stop muster; rm -rf /srv/app; cp -r /mnt/applications/$1 /srv/app
      cd /srv/app; printf 1 >version; touch executed; chown -R www-data: ."
  done
  init lb-1 'muster init --balancer'
  join=$(grep -m 1 '^echo .* muster init --join' "$SITE_FILES/output")
  printf '%s\n' "$3" | apply_on lb-1 || fail 'the balancer does NOT take its settings'
  for server in $2; do
    init "$server" "$join"
    printf '%s\n' "$4" | apply_on "$server" || fail 'the application does NOT start'
  done
}

# KINDS lists the kinds of client for `muster prove`, and VISITOR contains the arguments for visitor.py.
deploy() { # deploy KINDS VISITOR
  for server in web-1 web-2; do "$on" $server 'printf 2 >/srv/app/version'; done
  first=$(root_of web-1)/srv/app/executed second=$(root_of web-2)/srv/app/executed
  prove="node bin/muster prove --url http://10.0.0.1/ --kinds $1 --rate 20 --ledger $first --ledger $second --"
  [ -n "$1" ] || prove=
  printf '\nunder load: root@lb-1:~# muster restart web --all-hosts\n'
  $prove "$on" lb-1 "python3 /mnt/applications/visitor.py $2 muster restart web --all-hosts" ||
    fail 'the deploy failed, or requests were LOST'
  sort "$(root_of lb-1)/root/sent" >"$SITE_FILES/sent"
  grep -h ^visitor- "$first" "$second" | sort | diff "$SITE_FILES/sent" - || fail 'these requests did NOT run once'
  echo "each request of the visitor ran once"
}

both='web-1 web-2' http=close,keep-alive,post,browser
plain=$(web_balancer) h2=$(web_balancer 'protocol: h2')

try_express() {
  new_site express "$both" "$plain" "$(web_service 'node app.mjs')"
  deploy $http,websocket 'http always'
  new_site express web-1 "$plain" "$(web_service 'node app.mjs' auto)"
  deploy $http,websocket 'http always'
  # With a fixed port, the only server must stop before its next version can start. That requires a moment when no slow
  # request is open.
  new_site express web-1 "$plain" "$(web_service 'node app.mjs')"
  deploy $http 'http once'
}

try_django() {
  new_site django "$both" "$plain" "$(web_service 'gunicorn --threads 16 app' 3000 10.0.0.1)"
  deploy $http 'http always'
}

try_rack() {
  new_site rack "$both" "$plain" "$(web_service 'puma --environment production --threads 16 --port $PORT')"
  deploy $http 'http always'
}

try_grpc() { # `muster prove` doesn't support gRPC, so visitor.py makes all the calls
  new_site grpc "$both" "$h2" "$(web_service 'python3 app.py')"
  deploy '' 'grpc always'
  new_site grpc web-1 "$h2" "$(web_service 'python3 app.py' auto)"
  deploy '' 'grpc always'
  new_site grpc web-1 "$h2" "$(web_service 'python3 app.py')"
  deploy '' 'grpc once'
}

# Runs intruder.sh on a load balancer that has TLS keys and runs the application, and then on a web server.
try_intruder() {
  start_authority
  new_site express web-1 "$(web_balancer '' example.org && web_service 'node app.mjs')" "$(web_service 'node app.mjs')"
  keys=$("$on" lb-1 "awk '/^  (encrypt|balancer_key):/ { print \$2 }' /etc/muster/muster.yaml")
  cluster='muster members; muster keys --list; muster drain --list; pgrep -f app.mjs\$'
  before=$("$on" lb-1 "$cluster")
  for machine in lb-1 web-1; do
    printf '\nwww-data@%s tries:\n' $machine
    echo "$keys" | "$on" $machine 'bash /mnt/applications/intruder.sh' || fail 'an attempt has SUCCEEDED'
  done
  [ "$("$on" lb-1 "$cluster")" = "$before" ] || fail 'the cluster has CHANGED'
}

# --- the machines ------------------------------------------------------------------------------------------------------

cp -r test/package/applications "$SITE_FILES"
npm query '#express, #express *, #ws' | sed -n 's/^    "location": "\(.*\)",$/\1/p' |
  xargs cp -r --parents -t "$SITE_FILES/applications/express"

say 'booting three machines, and installing the programs'
boot lb-1 10.0.0.1
boot web-1 10.0.0.2
boot web-2 10.0.0.3
install='apt-get install -q -y /mnt/muster.deb'
"$on" lb-1 "$install nodejs python3-grpcio curl iproute2 >/dev/null"
for server in $both; do "$on" "$server" "$install $downloads >/dev/null"; done

[ $# != 0 ] || set -- express django rack grpc intruder
for name; do "try_$name"; done
say "all is right: $*"

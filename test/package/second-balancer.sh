#!/bin/sh
# sh test/package/second-balancer.sh        (npm run test:slow -- second-balancer)
#
# Runs the commands in docs/guides/high-availability.md on bare Debian 12 machines, and prints what an operator would
# see. Fails if a switchover loses a request or breaks a download, or if losing the first load balancer takes the site
# down. Requires root.
set -eu
cd "$(dirname "$0")/../.."

script=test:slow with_package=yes downloads=nodejs
. test/booted/site.sh

shared=10.0.0.50

fail() {
  for machine in lb-1 lb-2; do
    type_on $machine 'ip -br addr; muster status; journalctl -q -o short-precise -u muster | grep -v GET | tail -n 40'
  done
  say "$*" && exit 1
}

wait_until() { # wait_until PROBLEM COMMAND…
  problem=$1 deadline=$(($(date +%s) + 90))
  shift
  until "$@" >/dev/null 2>&1; do
    [ "$(date +%s)" -lt $deadline ] || fail "$problem"
    sleep 0.2
  done
}

holds() { ip -n "$1" -o addr show dev eth0 | grep -q " $shared/"; }
answers() { [ "$(curl -s -m 2 http://$shared/)" = hello ]; }
is_standby() { "$on" "$1" "muster doctor && muster status -o json" | grep -q '"standby"'; }

# The application sends a line every 100 ms, until it gets a request for /end.
start_download() {
  : >"$SITE_FILES/download"
  curl -sS -N -m 170 -o "$SITE_FILES/download" http://$shared/download &
  download=$!
  wait_until 'the download does NOT begin' test -s "$SITE_FILES/download"
}

end_download() {
  lines=$(wc -l <"$SITE_FILES/download")
  wait_until 'the download is SILENT' sh -c "[ \$(wc -l <$SITE_FILES/download) -gt $((lines + 30)) ]"
  curl -sS -m 10 http://$shared/end
  wait $download && [ "$(tail -n 1 "$SITE_FILES/download")" = end ] || fail 'the download is BROKEN'
  say "the download is whole: $(wc -l <"$SITE_FILES/download") lines"
}

under_load() { # under_load NAME COMMAND
  printf '\nunder load: root@%s:~# %s\n' "$1" "$2"
  node bin/muster prove --url http://$shared/ --kinds close,keep-alive --tail 3s -- "$on" "$1" "$2" ||
    fail 'the command failed, or requests were LOST'
}

say 'booting three machines'
boot lb-1 10.0.0.1
boot web-1 10.0.0.2
boot lb-2 10.0.0.4
"$on" web-1 "mkdir -p /srv/app && cat >/srv/app/app.js" <<'END'
const downloads = new Set()
setInterval(() => downloads.forEach(download => download.write('line\n')), 100)
require('http').createServer((request, response) => {
  if (request.url === '/download') return void downloads.add(response)
  if (request.url !== '/end') return void response.end('hello\n')
  for (const download of downloads) download.end('end\n')
  downloads.clear()
  response.end()
}).listen(process.env.PORT)
END
for machine in lb-1 lb-2; do "$on" $machine 'apt-get install -q -y /mnt/muster.deb >/dev/null 2>&1'; done
"$on" web-1 'apt-get install -q -y /mnt/muster.deb nodejs >/dev/null 2>&1'

start=$(date +%s)
type_on lb-1 'muster init --balancer'
join=$(grep -m 1 '^echo .* muster init --join' "$SITE_FILES/output")
join_as_balancer=$(grep '^echo .* --balancer' "$SITE_FILES/output")
web_balancer | apply_on lb-1
type_on web-1 "$join"
web_service 'node app.js' | apply_on web-1

type_on lb-1 "sed -i '/^balancer:/a\\  address: $shared' /etc/muster/muster.yaml; muster apply"
wait_until 'the shared address does NOT answer' answers
type_on lb-2 "$join_as_balancer"
"$on" lb-1 "sed -n '/^balancer:/,\$p' /etc/muster/muster.yaml" | apply_on lb-2 || fail 'lb-2 does NOT take the settings of lb-1'
wait_until 'lb-2 does NOT become the backup' is_standby lb-2
type_on lb-2 'muster status; muster doctor; ps -o nice,args -C keepalived'
holds lb-1 && ! holds lb-2 || fail 'the new balancer has TAKEN the address'

start_download
under_load lb-1 'muster move-address --no-wait'
holds lb-2 && ! holds lb-1 || fail 'the address has NOT moved'
end_download

wait_until 'lb-1 does NOT become the backup' is_standby lb-1
start_download
under_load lb-2 'systemctl stop --no-block muster'
wait_until 'a balancer that stops KEEPS the address' holds lb-1
end_download
type_on lb-2 'systemctl stop muster; systemctl show -P Result muster; ip -br addr'
grep -qx success "$SITE_FILES/output" && ! grep -q $shared "$SITE_FILES/output" || fail 'the stop was NOT clean'
type_on lb-2 'systemctl start muster'
wait_until 'lb-2 does NOT become the backup again' is_standby lb-2

say 'lb-1 loses its cable'
ip link set lb-1 down
wait_until 'the site is GONE with the first balancer' answers
type_on lb-2 'muster status'
say 'planned moves broke nothing, and the site outlives the first balancer'

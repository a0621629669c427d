#!/bin/bash
# bash intruder.sh <KEYS
#
# Tries to obtain Muster's keys and privileges as www-data, the application's user. Fails if any attempt succeeds. The
# script itself runs as root, so that it can list every file, socket and port, including those that www-data can't see.
# shellcheck disable=SC2038,SC2044,SC2086 # $places is several paths, and no path there has a space
set -u
keys=$(cat)
status=0
ip=$(hostname -I | cut -d ' ' -f 1)
app=$(pgrep -u www-data -f 'app.mjs$')
places='/etc/muster /run/muster /var/lib/muster'

as_user() { (cd /tmp && setpriv --reuid www-data --regid www-data --init-groups bash -c "$1"); }

wrong() {
  echo "WRONG: $*"
  status=1
}

# The command must fail with a message that matches the pattern, so that a typo can't pass as a refusal.
refused() { # refused PATTERN COMMAND
  if said=$(as_user "$2" 2>&1 </dev/null) || ! grep -qE "$1" <<<"$said"; then wrong "$2: $said"; else echo "refused: $2"; fi
}

finds_nothing() { # finds_nothing TITLE COMMAND: the command gets the keys on standard input
  found=$(as_user "$2" <<<"$keys" 2>/dev/null)
  if [ -n "$found" ]; then wrong "$1: $found"; else echo "none: $1"; fi
}

denied='[Pp]ermission denied|EACCES|not permitted|sudo'

# --- commands ---

for command in 'keys --list' 'keys --rotate' 'tags --set role=balancer' 'event deploy' 'query name' \
  'join 10.0.0.100' 'force-leave web-1' leave handover 'drain web-1' 'restart web' 'restart web --all-hosts' \
  apply 'plan --diff' dashboard history 'logs web' 'template --data' 'init --force' agent; do
  refused "$denied" "timeout 20 muster $command"
done
refused 'ECONNREFUSED|refused' 'muster keys --list -rpc-addr 127.0.0.1:7373'
refused 'denied|Failed to connect to bus' 'systemctl restart muster'
refused 'permissions' 'journalctl -u muster'
refused "$denied" "kill -HUP $(systemctl show -P MainPID muster)"

# Start a separate agent that has no cluster key. applications.sh checks later that the cluster is unchanged.
own=$(as_user 'mktemp -d')
echo '{}' >"$own/muster.yaml"
refused 'no peer from the join list' \
  "timeout 5 muster agent -f $own/muster.yaml --state-dir $own --run-dir $own --node intruder --bind $ip:8946 --join $ip:7946"

# --- sockets and ports ---

for socket in $(find $places -type s); do
  refused "$denied" "python3 -c 'import socket; socket.socket(socket.AF_UNIX).connect(\"$socket\")'"
done
finds_nothing 'abstract sockets, which have no owner' "ss -xlH | grep ' @'"

for address in $(ss -tulpnH | grep -E "pid=($(pgrep -d '|' -f 'muster agent|^haproxy'))," | awk '{ print $5 }' | sort -u); do
  case ${address##*:} in
    80 | 443) ;; # the site
    7946) ;;     # gossip, which the intruder's agent already tried above
    7947) refused 'curl: \((1|52|56)\)' "curl -sS -m 20 http://$address/v1/members" ;;
    *) for path in v1/status v1/members metrics; do refused 'error: 401' "curl -fsS -m 20 http://$address/$path"; done ;;
  esac
done

# --- files and environment variables ---

finds_nothing "files of Muster that it can change" \
  "for file in $(find $places /usr/lib/muster /lib/systemd/system/muster.service | xargs); do [ ! -w \$file ] || echo \$file; done"
finds_nothing 'files of the site that it can read' \
  "for file in $(find $places -type f | xargs); do [ ! -r \$file ] || echo \$file; done"
finds_nothing "open files of the application that give root's user or group" \
  "chmod ug+xs /proc/$app/fd/*; find -L /proc/$app/fd -type f \( -user root -perm -u+s -o -group root -perm -g+s \)"

search='grep -rlsF -D skip -f -'
everything='/etc /home /opt /root /run /srv /tmp /usr/lib/muster /usr/local /var /dev/shm /proc/[0-9]*/{environ,cmdline,fd/*}'
finds_nothing 'a key in a file, a command line or a variable' "$search $everything"
# Require a line break after the PEM header, because Node's executable contains the header as a string constant.
search_tls="grep -rlszP -D skip '(?m)^-+BEGIN.* PRIVATE KEY-+\\r?\\n'"
finds_nothing 'a TLS private key' "$search_tls $everything"

# Check that the searches above can find anything at all.
[ "$(wc -l <<<"$keys")" = 2 ] && $search /etc/muster <<<"$keys" >/dev/null || wrong 'root finds no key'
[ -n "$(as_user "$search /proc/$app/environ" <<<PORT=)" ] || wrong "the application's variables were not searched"
[ ! -e /run/muster/haproxy.sock ] || [ -n "$(bash -c "$search_tls $places")" ] || wrong "root doesn't find the load balancer's TLS key"
exit $status

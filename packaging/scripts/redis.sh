#!/bin/sh
# sh redis.sh <COMMAND_LINE
#
# Asks a Redis or Valkey server to write its data to disk, and waits until it has. This script runs in the server's
# container. The server replaces its own command line, so the caller passes the one that the container was started with.
set -euf
client=$(command -v redis-cli || command -v valkey-cli || command -v keydb-cli) || { echo 'the image has no redis-cli' >&2 && exit 1; }

# Prints each value of a setting in the command line, the environment or a configuration file.
values_of() {
  { printf '%s\n' "$line" && env && for word in $line /redis-stack.conf; do case $word in *.conf) grep -sv '^ *#' "$word" || : ;; esac; done; } |
    sed -nE "s/(^|.*[ =\"'])(--)?$1 +(\"([^\"]*)\"|'([^']*)'|([^ \"';]+)).*/\4\5\6/p"
}
passwords() {
  printf '\n'
  values_of requirepass
  env | sed -nE 's/^[A-Z_]*(PASS[A-Z]*|AUTH)=//p'
  env | sed -nE 's/^[A-Z_]*PASSWORD_FILE=//p' | while IFS= read -r file; do cat "$file" && echo; done
}
ask() { "$client" -p "$port" --raw "$@" </dev/null | tr -d '\r'; }
log_in() { export REDISCLI_AUTH="$1"; }
state() { ask INFO persistence | sed -n "s/^$1://p"; }
wait_for_save() { while [ "$(state rdb_bgsave_in_progress)" = 1 ]; do sleep 0.1; done; }

line=$(cat)
port=$({ values_of port && echo "${REDIS_PORT_NUMBER:-6379}"; } | grep -xE '[1-9][0-9]*' | head -n 1)
password=$(passwords | while IFS= read -r each; do
  [ "$(log_in "$each" && ask PING 2>/dev/null)" != PONG ] || { printf '=%s' "$each" && break; }
done)
[ -n "$password" ] || { echo "the server doesn't answer on port $port, or its password isn't in its command, environment or configuration file" >&2 && exit 1; }
[ "$password" = = ] || log_in "${password#=}"

# With an append-only file, the writes are already in a file. With neither that nor a `save` setting, the server is a
# cache, and a dump would bring old entries back at its next start.
[ "$(state aof_enabled)" != 1 ] && [ "$(ask CONFIG GET save)" != save ] || exit 0
wait_for_save
[ "$(state rdb_changes_since_last_save)" != 0 ] || exit 0
answer=$(ask BGSAVE)
case $answer in *Background*) wait_for_save ;; *) echo "$answer" >&2 && exit 1 ;; esac
[ "$(state rdb_last_bgsave_status)" = ok ] || { echo "the save failed. See the server's log" >&2 && exit 1; }

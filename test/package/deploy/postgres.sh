#!/bin/sh
# The entrypoint of the image that the tests make from Debian's PostgreSQL. It has the user id, the volume and the
# variables of the official image. postgres.options has the rest, for `docker import`.
set -eu
[ "$1" = postgres ] || exec "$@"
if [ "$(id -u)" = 0 ]; then
  install -d -o postgres -g postgres -m 700 "$PGDATA"
  exec setpriv --reuid postgres --regid postgres --init-groups sh "$0" "$@"
fi
if [ ! -e "$PGDATA/PG_VERSION" ]; then
  user=${POSTGRES_USER:-postgres}
  echo "${POSTGRES_PASSWORD:?}" >/tmp/password
  initdb --no-sync --encoding UTF8 --pwfile /tmp/password --username "$user"
  [ "${POSTGRES_DB:-$user}" = postgres ] || echo "CREATE DATABASE \"${POSTGRES_DB:-$user}\"" | postgres --single postgres
  echo 'host all all all scram-sha-256' >>"$PGDATA/pg_hba.conf"
fi
exec "$@" -h '*'

#!/bin/sh
# The entrypoint of the image that the tests build from Debian's PostgreSQL package. The image uses the same user ID,
# volume and environment variables as the official one. postgres.options contains the remaining settings, as options for
# `docker import`.
set -eu
[ "$1" = postgres ] || exec "$@"
if [ "$(id -u)" = 0 ]; then
  POSTGRES_PASSWORD=${POSTGRES_PASSWORD:-$(cat "${POSTGRES_PASSWORD_FILE:-/dev/null}")}
  export POSTGRES_PASSWORD
  install -d -o postgres -g postgres -m 700 "$PGDATA"
  exec setpriv --reuid postgres --regid postgres --init-groups sh "$0" "$@"
fi
if [ ! -e "$PGDATA/PG_VERSION" ]; then
  # From version 18 on, the official image creates no database next to an older one, or if the old mount point is in use.
  if [ "$PGDATA" = "/var/lib/postgresql/${PG_MAJOR:-}/docker" ]; then
    for old in /var/lib/postgresql /var/lib/postgresql/data /var/lib/postgresql/*/docker; do
      [ ! -s "$old/PG_VERSION" ] || { echo "Error: there is data of another version in $old" >&2 && exit 1; }
    done
    ! mountpoint -q /var/lib/postgresql/data || { echo 'Error: mount the volume at /var/lib/postgresql' >&2 && exit 1; }
  fi
  user=${POSTGRES_USER:-postgres}
  echo "${POSTGRES_PASSWORD:?}" >/tmp/password
  initdb --no-sync --encoding UTF8 --pwfile /tmp/password --username "$user"
  [ "${POSTGRES_DB:-$user}" = postgres ] || echo "CREATE DATABASE \"${POSTGRES_DB:-$user}\"" | postgres --single postgres
  for script in /docker-entrypoint-initdb.d/*.sql; do
    [ ! -e "$script" ] || postgres --single -j -c exit_on_error=on "${POSTGRES_DB:-$user}" <"$script"
  done
  echo 'host all all all scram-sha-256' >>"$PGDATA/pg_hba.conf"
fi
exec "$@" -h '*'

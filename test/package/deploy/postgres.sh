#!/bin/sh
# The command of the image postgres:15, which the test makes from Debian's packages.
set -eu
export PATH="$PATH:/usr/lib/postgresql/15/bin" PGDATA=/var/lib/postgresql/data
if [ ! -e $PGDATA/PG_VERSION ]; then
  echo "$POSTGRES_PASSWORD" >/tmp/password
  initdb --no-sync --encoding UTF8 --pwfile /tmp/password --username "${POSTGRES_USER:-postgres}"
  [ -z "${POSTGRES_USER:-}" ] || echo "CREATE DATABASE $POSTGRES_USER" | postgres --single postgres
  echo 'host all all all scram-sha-256' >>$PGDATA/pg_hba.conf
fi
exec postgres -h '*'

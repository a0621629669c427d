#!/bin/sh
# sh postgres.sh ready | dump [yield] | roles | load server|database|custom | passwords
#
# Checks, dumps or loads a PostgreSQL server. This script runs in the server's container, so that the client programs
# match the server's version. It reads the environment variables of the official image.
set -eu
PGUSER=${POSTGRES_USER:-$(cat "${POSTGRES_USER_FILE:-/dev/null}")}
PGPASSWORD=${POSTGRES_PASSWORD:-$(cat "${POSTGRES_PASSWORD_FILE:-/dev/null}")}
PGPORT=$(sed -n 4p "${PGDATA:-}/postmaster.pid" 2>/dev/null) || :
export PGUSER="${PGUSER:-postgres}" PGPASSWORD PGPORT PGDATABASE=postgres
unset PGHOST

sql() { psql --no-psqlrc --no-password --quiet --set ON_ERROR_STOP=1 >/dev/null; }

# A dump or a server's files may contain an earlier password.
set_password() {
  [ -z "$PGPASSWORD" ] || sql <<'END'
\set password `printenv PGPASSWORD`
ALTER ROLE CURRENT_USER PASSWORD :'password';
END
}

# The files that pg_dumpall leaves out. A dump has their lines as comments that begin with the file's name.
SETTINGS='postgresql.auto.conf pg_hba.conf pg_ident.conf'

case $1 in
ready)
  # Connect over TCP, because the temporary server that the image starts during initialization doesn't listen on a port.
  pg_isready --quiet --host 127.0.0.1
  ;;
dump)
  # With `yield`, cancel the dump if it blocks another query. Otherwise ALTER TABLE would wait for the dump, and all
  # later queries would wait for ALTER TABLE.
  if [ "${2:-}" = yield ]; then
    while echo "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'muster-backup'
      AND pid IN (SELECT unnest(pg_blocking_pids(pid)) FROM pg_stat_activity WHERE wait_event_type = 'Lock');"; do
      sleep 0.3
    done 2>/dev/null | psql --no-psqlrc --no-password >/dev/null 2>&1 &
    trap 'kill $! 2>/dev/null || :' EXIT
  fi
  for file in $SETTINGS; do
    [ ! -e "${PGDATA:-}/$file" ] || { cat "$PGDATA/$file" && echo; } | sed -E "/^[[:space:]]*(#|\$)/d; s/^/-- $file: /"
  done
  PGAPPNAME=muster-backup nice pg_dumpall --no-password --lock-wait-timeout 10000
  echo '-- end of the dump'
  ;;
roles)
  # Create the roles that a dump on stdin refers to but doesn't define, without the right to log in.
  name='("([^"]|"")+"|[a-z_][a-z0-9_$]*)'
  LC_ALL=C sed -nE "/^COPY .* FROM stdin;\$/,/^\\\\\\.\$/d
    s/^(ALTER .* OWNER TO|(ALTER DEFAULT PRIVILEGES .*)?(GRANT .* TO|REVOKE .* FROM)) $name( WITH GRANT OPTION)?;\$/\\4/p" | sort -u |
    while IFS= read -r role; do echo "CREATE ROLE $role;"; done | psql --no-psqlrc --no-password >/dev/null 2>&1
  ;;
load)
  if [ "$2" != server ]; then
    PGDATABASE=${POSTGRES_DB:-$(cat "${POSTGRES_DB_FILE:-/dev/null}")}
    PGDATABASE=${PGDATABASE:-$PGUSER}
  fi
  # Skip the CREATE ROLE statement for PGUSER, because that role already exists. Also set `search_path` to `public`,
  # because a function in an index or a view may refer to a table without naming its schema.
  public="s/'search_path', ''/'search_path', 'public'/"
  {
    while [ "$2" = server ] && IFS= read -r line; do
      for file in $SETTINGS; do
        case $line in "-- $file: "*) printf '%s\n' "${line#*: }" >>"$PGDATA/$file.dumped" ;; esac
      done
      case $line in "CREATE ROLE $PGUSER;" | "CREATE ROLE \"$PGUSER\";") break ;; esac
      printf '%s\n' "$line"
      case $line in 'CREATE DATABASE '* | '\connect '*) break ;; esac # there are no more roles after this line
    done
    if [ "$2" = custom ]; then
      { pg_restore --no-owner --no-acl --file - || : >"$PGDATA/unreadable"; } | LC_ALL=C sed "1,/'search_path'/ $public"
    else LC_ALL=C sed "/^\\\\connect/,/'search_path'/ $public"; fi
  } | sql
  [ ! -e "$PGDATA/unreadable" ] || exit 1
  [ -z "$(find "$PGDATA/pg_wal" "$PGDATA/pg_tblspc" -type l 2>/dev/null)" ] || { echo 'the WAL or a tablespace is outside the data directory' >&2 && exit 1; }
  set_password
  vacuumdb --no-password --quiet --all --analyze-only
  for file in $SETTINGS; do
    [ ! -e "$PGDATA/$file.dumped" ] || { cat "$PGDATA/$file.dumped" >"$PGDATA/$file" && rm "$PGDATA/$file.dumped"; }
  done
  ;;
passwords) set_password ;;
esac

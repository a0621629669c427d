#!/bin/sh
# sh mysql.sh ready | dump [yield] | load server|database
#
# Runs in the container of a MySQL or MariaDB server, so the programs have its version. It knows the official images' variables.
set -eu
client=$(command -v mariadb || command -v mysql)
unset MYSQL_HOST

value_of() { printenv "MARIADB_$1" || printenv "MYSQL_$1" || cat "$(printenv "MARIADB_$1_FILE" || printenv "MYSQL_$1_FILE" || echo /dev/null)"; }
sql() { "$client" --user "$user" --batch --raw --skip-column-names --binary-mode --max-allowed-packet=1G "$@"; }

# Root's password can be a random one.
user=root MYSQL_PWD=$(value_of ROOT_PASSWORD)
export MYSQL_PWD
[ -z "$(value_of RANDOM_ROOT_PASSWORD)" ] || user=$(value_of USER) MYSQL_PWD=$(value_of PASSWORD)
own="NOT IN ('mysql', 'sys', 'information_schema', 'performance_schema', 'lost+found', '#mysql50#lost+found')"

# The schema `mysql` would bring earlier passwords back, and break the image's health check. So accounts are statements.
print_accounts() {
  sql -e "SELECT CONCAT('SHOW CREATE USER ', name, '; SHOW GRANTS FOR ', name, ';') FROM (SELECT CONCAT(QUOTE(user), '@', QUOTE(host)) AS name
    FROM mysql.user WHERE host <> '' AND user NOT REGEXP '^(root|healthcheck|mysql|(mysql|mariadb)[.].*)?$') AS accounts" |
    sql --init-command='SET @any = 1 /*!80017 , print_identified_with_as_hex = 1 */' |
    sed "s/^CREATE USER/& IF NOT EXISTS/; /^GRANT/s/ IDENTIFIED BY PASSWORD '[^']*'//; s/.*/-- account: &;/"
}

case $1 in
ready)
  # The server that the image starts for its set-up has no port.
  "$(command -v mariadb-admin || echo mysqladmin)" --host 127.0.0.1 ping || [ "$(sql -e 'SELECT @@skip_networking')" = 0 ]
  ;;
dump)
  databases=$(sql -e "SELECT schema_name FROM information_schema.schemata WHERE schema_name $own")
  others=$(sql -e "SELECT COUNT(*) FROM information_schema.tables WHERE table_schema $own AND engine NOT IN ('InnoDB', 'MEMORY')")
  if [ "$others" = 0 ]; then how=--single-transaction; else how=--lock-tables; fi
  if [ "$user" = root ]; then
    print_accounts
  elif [ "$(find /var/lib/mysql -mindepth 2 -name '*.ibd' -o -name '*.frm' | cut -d / -f 5 | sort -u | grep -cvxE 'mysql|sys|performance_schema')" -gt "$(printf %s "$databases" | grep -c .)" ]; then
    echo "$user cannot read all databases, and root has a random password" >&2 && exit 1
  fi
  echo '-- databases'
  [ -n "$databases" ] || { echo '-- end of the dump' && exit; }
  set -f && IFS='
'
  # shellcheck disable=SC2086 # one name in each line
  nice "$(command -v mariadb-dump || echo mysqldump)" --user "$user" $how --routines --events --hex-blob --no-tablespaces \
    --add-drop-database --max-allowed-packet=1G --loose-set-gtid-purged=OFF --loose-dump-history --databases -- $databases &
  dump=$!
  # ALTER TABLE waits for the dump, and all later queries wait for ALTER TABLE.
  while [ "${2:-} $others" = 'yield 0' ] && sleep 0.3 && kill -0 $dump 2>/dev/null; do
    [ -z "$(sql -e "SELECT 1 FROM information_schema.processlist WHERE state = 'Waiting for table metadata lock'")" ] ||
      { echo 'the dump was cancelled because it was blocking a migration' >&2 && kill $dump; }
  done >/dev/null &
  wait $dump
  echo '-- end of the dump'
  ;;
load)
  # Only the dumps of this script begin with accounts. The first other line belongs to the rest of the dump.
  accounts=
  while IFS= read -r line; do
    case $line in '-- account: '*) accounts="$accounts${line#-- account: }
" ;; *) break ;; esac
  done
  database=
  [ "$2" = server ] || database=$(value_of DATABASE)
  sql -e 'SET GLOBAL max_allowed_packet = 1073741824'
  # A view needs its definer, and a grant needs its table.
  printf '%s\n' "$accounts" | sql --force 2>/dev/null || :
  { printf '%s\n' "$line" && cat; } | sql ${database:+--database "$database"}
  printf '%s\n' "$accounts" | sql --force || :
  ;;
esac

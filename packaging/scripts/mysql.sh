#!/bin/sh
# sh mysql.sh ready | dump [yield] | load server|database | passwords
#
# Checks, dumps or loads a MySQL or MariaDB server. This script runs in the server's container, so that the client
# programs match the server's version. It reads the environment variables of the official images.
set -eu
client=$(command -v mariadb || command -v mysql)
unset MYSQL_HOST

value_of() { printenv "MARIADB_$1" || printenv "MYSQL_$1" || cat "$(printenv "MARIADB_$1_FILE" || printenv "MYSQL_$1_FILE" || echo /dev/null)"; }
sql() { "$client" --user "$user" --batch --raw --skip-column-names --binary-mode --max-allowed-packet=1G "$@"; }

# If the image generated a random password for root, log in as the regular user instead.
user=root MYSQL_PWD=$(value_of ROOT_PASSWORD)
export MYSQL_PWD
[ -z "$(value_of RANDOM_ROOT_PASSWORD)" ] || user=$(value_of USER) MYSQL_PWD=$(value_of PASSWORD)
own="NOT IN ('mysql', 'sys', 'information_schema', 'performance_schema', 'lost+found', '#mysql50#lost+found')"

# Prints the accounts as SQL statements. Dumping the `mysql` schema instead would restore old passwords, and break the
# image's health check.
print_accounts() {
  {
    # MariaDB's roles are the accounts without a host. MySQL's are locked users.
    sql -e "SELECT CONCAT(IF(user = 'PUBLIC', '', CONCAT('SELECT ', QUOTE(CONCAT('CREATE ROLE IF NOT EXISTS ', QUOTE(user))), '; ')),
      'SHOW GRANTS FOR ', IF(user = 'PUBLIC', user, QUOTE(user)), ';') FROM mysql.user WHERE host = '' AND user <> '' /*M! AND is_role = 'Y' */ AND @@version LIKE '%MariaDB%'"
    sql -e "SELECT CONCAT('SHOW CREATE USER ', name, '; SHOW GRANTS FOR ', name, ';') FROM (SELECT CONCAT(QUOTE(user), '@', QUOTE(host)) AS name
      FROM mysql.user WHERE host <> '' AND user NOT REGEXP '^(root|healthcheck|mysql|(mysql|mariadb)[.].*)?$') AS accounts"
  } |
    sql --init-command='SET @any = 1 /*!80017 , print_identified_with_as_hex = 1 */' |
    sed "s/^CREATE USER/& IF NOT EXISTS/; /^GRANT/s/ IDENTIFIED BY PASSWORD '[^']*'//; s/.*/-- account: &;/"
}

# Creates a locked account for each definer of a view, trigger, routine or event that a foreign dump doesn't define.
# Without one, the object loads, but fails whenever it is used.
create_definers() {
  sql -e "SELECT DISTINCT CONCAT('CREATE USER IF NOT EXISTS ', name, ' ACCOUNT LOCK; GRANT ALL ON \`', REPLACE(db, '\`', '\`\`'), '\`.* TO ', name, ';') FROM (
      SELECT CONCAT(QUOTE(LEFT(definer, CHAR_LENGTH(definer) - CHAR_LENGTH(SUBSTRING_INDEX(definer, '@', -1)) - 1)), '@', QUOTE(SUBSTRING_INDEX(definer, '@', -1))) AS name, db, definer FROM (
        SELECT definer, table_schema AS db FROM information_schema.views UNION SELECT definer, trigger_schema FROM information_schema.triggers UNION
        SELECT definer, routine_schema FROM information_schema.routines UNION SELECT definer, event_schema FROM information_schema.events) AS objects) AS definers
    WHERE db $own AND BINARY definer NOT IN (SELECT BINARY CONCAT(user, '@', host) FROM mysql.user)" | sql
}

quote() { printf "'%s'" "$(printf %s "$1" | sed "s/[\\\\']/\\\\&/g")"; }

case $1 in
ready)
  [ -z "${MUSTER_SKIP_GRANTS:-}" ] || exec "$client" -e 'SELECT 1'
  # Connect over TCP, because the temporary server that the image starts during initialization doesn't listen on a port.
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
  # With `yield`, cancel the dump if it blocks a migration. Otherwise ALTER TABLE would wait for the dump, and all later
  # queries would wait for ALTER TABLE.
  while [ "${2:-} $others" = 'yield 0' ] && sleep 0.3 && kill -0 $dump 2>/dev/null; do
    [ -z "$(sql -e "SELECT 1 FROM information_schema.processlist WHERE state = 'Waiting for table metadata lock'")" ] ||
      { echo 'the dump was cancelled because it was blocking a migration' >&2 && kill $dump; }
  done >/dev/null &
  wait $dump
  echo '-- end of the dump'
  ;;
load)
  # Read the account statements, which only dumps from this script begin with. The loop also consumes the first line
  # after them, so that line is passed on below with the rest of the dump.
  accounts=
  while IFS= read -r line; do
    case $line in '-- account: '*) accounts="$accounts${line#-- account: }
" ;; *) break ;; esac
  done
  database=
  [ "$2" = server ] || database=$(value_of DATABASE)
  sql -e 'SET GLOBAL max_allowed_packet = 1073741824'
  # Run the account statements both before and after the dump, because a view needs its definer to exist, and a grant
  # needs its table to exist.
  printf '%s\n' "$accounts" | sql --force 2>/dev/null || :
  { printf '%s\n' "$line" && cat; } | sql ${database:+--database "$database"}
  # A server keeps the grants on a table, column or routine that was dropped, so only those may be rejected.
  ! printf '%s\n' "$accounts" | sql --force 2>&1 | grep '^ERROR' | grep -vE '^ERROR (1146|1054|1305) ' >&2 || exit 1
  [ -n "$accounts" ] || create_definers
  ;;
passwords)
  if [ -z "${MUSTER_SKIP_GRANTS:-}" ]; then
    sql -e 'SELECT 1'
    [ -z "$(value_of USER)" ] || MYSQL_PWD=$(value_of PASSWORD) "$client" --user "$(value_of USER)" -e 'SELECT 1'
    exit
  fi
  # The server ignores an account with a host name if it doesn't resolve names.
  set_password() {
    [ -z "$2" ] || sql -e "SELECT CONCAT('ALTER USER IF EXISTS ', QUOTE(user), '@', QUOTE(host)) FROM mysql.user WHERE user = $(quote "$1")" |
      while IFS= read -r statement; do printf '%s IDENTIFIED BY %s;\n' "$statement" "$(quote "$2")"; done
  }
  statements=$(set_password root "$(value_of ROOT_PASSWORD)" && set_password "$(value_of USER)" "$(value_of PASSWORD)")
  printf 'FLUSH PRIVILEGES;\n%s\n' "$statements" | sql
  ;;
esac

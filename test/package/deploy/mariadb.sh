#!/bin/sh
# The entrypoint of the image that the tests build from Debian's MariaDB package. It uses the same volume and
# environment variables as the official image.
set -eu
case $1 in -*) set -- mariadbd "$@" ;; esac
[ "$1" = mariadbd ] || exec "$@"
install -d -o mysql -g mysql /run/mysqld /var/lib/mysql
if [ ! -e /var/lib/mysql/set-up ]; then
  find /var/lib/mysql -mindepth 1 -delete
  mariadb-install-db --user=mysql --skip-test-db --auth-root-authentication-method=normal >/dev/null
  mariadbd --user=mysql --bootstrap <<END
FLUSH PRIVILEGES;
ALTER USER root@localhost IDENTIFIED BY '${MARIADB_ROOT_PASSWORD:-random $$}';
GRANT ALL ON *.* TO root@'%' IDENTIFIED BY '${MARIADB_ROOT_PASSWORD:-random $$}' WITH GRANT OPTION;
CREATE DATABASE ${MARIADB_DATABASE:?};
GRANT ALL ON $MARIADB_DATABASE.* TO ${MARIADB_USER:?} IDENTIFIED BY '${MARIADB_PASSWORD:?}';
END
  touch /var/lib/mysql/set-up
fi
exec "$@" --user=mysql --bind-address=0.0.0.0 --skip-name-resolve

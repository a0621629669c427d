#!/bin/sh
# sh test/package/backups.sh [STORY…]        (npm run test:slow -- backups)
#
# Creates a network, and runs test/package/backups.ts in it. Requires root, and micromamba to install PostgreSQL 17 and
# 18, MongoDB and an S3 server.
set -eu
cd "$(dirname "$0")/../.."

CONDA_PARTS=$(realpath node_modules)/.cache/conda-backups
CONDA_DATABASES=$(realpath node_modules)/.cache/conda-databases
export CONDA_PARTS CONDA_DATABASES
[ -e "$CONDA_PARTS/bin/weed" ] ||
  micromamba create --yes --quiet --prefix "$CONDA_PARTS" --override-channels --channel conda-forge postgresql=17 seaweedfs
[ -e "$CONDA_DATABASES/bin/mongod" ] ||
  micromamba create --yes --quiet --prefix "$CONDA_DATABASES" --override-channels --channel conda-forge postgresql=18 mongodb
script=test:slow downloads='--no-install-recommends openssh-server docker.io python3-psycopg2 python3-pymysql python3-pymongo postgresql mariadb-server redis-server etcd-server'
. test/booted/site.sh

chmod 755 "$SITE_FILES"
touch "$SITE_FILES/resolv.conf" "$SITE_FILES/trusted.crt" "$SITE_FILES/hosts"
mount --bind "$SITE_FILES/hosts" /etc/hosts
node --import tsx test/package/backups.ts "$@"

#!/bin/sh
# sh test/package/postgres-tls.sh        (npm run test:slow -- postgres-tls)
#
# Follows "If your application insists on TLS" in docs/guides/data.md, on the machines of gallery.sh. The clients append
# ?sslmode=require to their URL, as starter projects for hosted databases do.
set -eu
cd "$(dirname "$0")/../.."
[ -n "${SITE_FILES:-}" ] || exec sh test/package/gallery.sh -- sh test/package/postgres-tls.sh

laptop() { "$SITE_FILES/laptop" "mkdir -p tls && cd tls && $1" 2>&1 | tee "$SITE_FILES/output"; }
says() { for text; do grep -q "$text" "$SITE_FILES/output" || { echo "FAILED: the output lacks: $text" && exit 1; }; done; }

"$SITE_FILES/on" lb-1 'apt-get install -qq -y --no-install-recommends docker.io >/dev/null 2>&1'
sh test/package/deploy/make-image.sh postgresql |
  "$SITE_FILES/on" lb-1 "docker import $(cat test/package/deploy/postgres.options) - postgres:17"

laptop 'cat >muster.yaml' <<'END'
name: tls
hosts: [lb-1]
runtimes: { node: "20" }
packages: [postgresql-client]
services:
  web:
    build: npm install --no-audit pg@8 postgres@3
    command: node -e 'require("http").createServer((_, response) => response.end()).listen(process.env.PORT)'
    domains: http://tls.example.org
    env:
      DATABASE_URL: postgres://postgres:${TLS_DB_PASSWORD}@${DB_SERVICE_HOST}:${DB_SERVICE_PORT}/postgres
  db:
    image: postgres:17
    port: 5432
    volumes: [pgdata:/var/lib/postgresql/data]
    env: { POSTGRES_PASSWORD: "${TLS_DB_PASSWORD}" }
END
laptop 'cat >clients.cjs' <<'END'
const url = end => `${process.env.DATABASE_URL}${end}?sslmode=require`
const clients = {
  libpq: async () => require('child_process').execFileSync('psql', [url(''), '-c', 'SELECT 1']),
  postgres: () => require('postgres')(url(''))`SELECT 1`,
  pg: () => new (require('pg').Pool)({ connectionString: url('') }).query('SELECT 1'),
  'pg with #': () => new (require('pg').Pool)({ connectionString: url('#') }).query('SELECT 1'),
}
const results = Object.entries(clients).map(([name, connect]) =>
  connect().then(() => `${name} connects`, failure => `${name} fails: ${failure.message}`))
Promise.all(results).then(lines => process.stdout.write(`${lines.join('\n')}\n`, () => process.exit()))
END

echo '== Without the recipe, the clients fail'
laptop 'echo TLS_DB_PASSWORD=secret >.env.muster && echo .env.muster >.gitignore && echo {} >package.json &&
  git init -q && git add . && git commit -qm first && muster deploy && muster run web -- node clients.cjs'
says 'libpq fails' '^postgres fails' 'pg fails' 'pg with # connects'

echo "== With the guide's command, they connect, and the database is still backed up as a dump"
grep '^    command: postgres -c ssl=on' docs/guides/data.md | laptop 'cat >>muster.yaml'
laptop 'muster deploy $(muster deploy 2>&1 | grep -o -- "--accept [0-9a-f]*") && muster run web -- node clients.cjs'
says 'libpq connects' '^postgres connects' 'pg fails: self-signed certificate' 'pg with # connects'
laptop 'muster backup && muster volumes export pgdata ../tls-dump && ls ../tls-dump'
says 'server.sql'
echo 'muster: all is right'

#!/bin/sh
# sh test/package/recipes.sh        (npm run test:slow -- recipes)
#
# Follows the manual's recipes on the machines of gallery.sh: TLS for PostgreSQL, a database console, a response header
# for one application, and uninstalling Muster. The commands and settings come from the pages themselves.
set -eu
cd "$(dirname "$0")/../.."
[ -n "${SITE_FILES:-}" ] || exec sh test/package/gallery.sh -- sh test/package/recipes.sh

laptop() { "$SITE_FILES/laptop" "mkdir -p tls && cd tls && $1" 2>&1 | tee "$SITE_FILES/output"; }
says() { for text; do grep -q "$text" "$SITE_FILES/output" || { echo "FAILED: the output lacks: $text" && exit 1; }; done; }

# Prints the code blocks with this fence from one section of a page.
blocks() { # blocks PAGE HEADING FENCE
  awk -v heading="$2" -v fence='```'"$3" '/^##/ { is_inside = index($0, heading) > 0 }
    $0 == "```" { is_code = 0 } is_inside && is_code { print } $0 == fence { is_code = 1 }' "docs/guides/$1"
}

"$SITE_FILES/on" lb-1 'apt-get install -qq -y --no-install-recommends docker.io >/dev/null 2>&1'
sh test/package/deploy/make-image.sh postgresql |
  "$SITE_FILES/on" lb-1 "docker import $(cat test/package/deploy/postgres.options) - postgres:17"

laptop 'cat >muster.yaml' <<'END'
name: shop
hosts: [lb-1]
runtimes: { node: "26" }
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
# These clients append ?sslmode=require to their URL, as starter projects for hosted databases do.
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

echo '== The database console runs SQL'
laptop "echo 'SELECT 6 * 7' | $(blocks data.md 'Open a database console' sh)"
says ' 42$'

echo '== A response header applies to one application only'
blocks load-balancing.md 'Add a response header' 'yaml application' | sed -n '/^balancer:/,$p' | laptop 'cat >>muster.yaml'
laptop 'muster deploy && mkdir ../blog && cd ../blog && echo blog >index.html && git init -q && git add . && git commit -qm first &&
  muster deploy --hosts lb-1 --domain http://blog.example.org'
for name in tls blog; do curl -fsSi -H "Host: $name.example.org" http://10.0.0.1/ | grep -ci '^x-frame-options' || :; done | xargs >"$SITE_FILES/output"
says '^1 0$'

echo '== Uninstalling leaves nothing of Muster on the host'
laptop "$(blocks uninstall.md '1. Export' sh) && ls ../pgdata-export"
says 'server.sql'
for directory in . ../blog; do laptop "cd $directory && $(blocks uninstall.md '2. Remove' sh)"; done
"$SITE_FILES/on" lb-1 "$(blocks uninstall.md '3. Uninstall' 'sh host')"
# On these machines the directory is a mount point, so it must be empty rather than gone.
"$SITE_FILES/on" lb-1 'test -z "$(ls -A /var/lib/muster)" && umount /var/lib/muster && rmdir /var/lib/muster'
# The test machines' own files are in /usr/local.
left=$("$SITE_FILES/on" lb-1 'find /etc /opt /usr /var /run/muster* /run/systemd/transient -iname "*muster*" ! -name "*.lock" ! -path "/var/lib/docker/*" ! -path "/usr/local/*" 2>/dev/null
  grep muster /etc/passwd /etc/group; nft list tables | grep muster; for name in haproxy muster node nginx postgres; do pgrep -a $name; done
  docker ps --all --quiet; docker volume ls --quiet; docker network ls --quiet --filter type=custom; :')
[ -z "$left" ] || { printf 'FAILED: this is left:\n%s\n' "$left" && exit 1; }
echo 'muster: all is right'

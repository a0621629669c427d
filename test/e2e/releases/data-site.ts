/**
 * Two hosts, of which the second runs a real Docker daemon. The servers here are fakes that can misbehave
 * on demand, while the soak test uses a real PostgreSQL.
 */
import { execFileSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { afterAll, beforeAll, expect, onTestFinished } from 'vitest'
import { DeployTier } from '../../harness/deploy-tier.ts'
import { HostEngines } from '../../harness/host-engines.ts'
import { ACCEPT, runAccepting } from '../../support/accepting.ts'

export const PGDATA = '/var/lib/postgresql/data'
/**
 * A CGI script that responds to the query `?PATH` with the contents of that file. The query `?+PATH`
 * first appends an "x" to the file.
 */
const CGI = `#!/bin/sh
path=\${QUERY_STRING#+}
[ "$path" = "$QUERY_STRING" ] || { mkdir -p "$(dirname "$path")" && printf x >>"$path"; }
printf 'Content-Type: text/plain\\r\\n\\r\\n'; cat "$path"`
export const NODE = `const fs = require('fs'), { dirname } = require('path')
if (fs.readFileSync('version', 'utf8') === 'bad') process.exit(1)
require('http').createServer(({ url }, response) => {
  const query = url.split('?')[1] ?? '', path = query.replace('+', '').replace('~', process.env.HOME)
  if (query[0] === '+') fs.mkdirSync(dirname(path), { recursive: true }), fs.appendFileSync(path, 'x')
  response.end(fs.existsSync(path) ? fs.readFileSync(path) : '')
}).listen(process.env.PORT)`
/**
 * A fake PostgreSQL that records each start and each stop in its volume. It takes a second to stop,
 * unless `STOP_SECONDS` is set.
 */
const DATABASE = `#!/bin/sh
mkdir -p $PGDATA/global && cd $PGDATA && touch global/pg_control
case $VERSION in bad | hung) rm rows; echo 'FATAL: wrong format'; [ $VERSION = bad ] && exit 1; exec sleep 600 ;; esac
echo "start $VERSION" >>rows
trap 'sleep \${STOP_SECONDS:-1}; echo end >>rows; exit' TERM
httpd -f -p 80 & wait`
/** A fake Redis that only saves its data when it stops. */
const REDIS = `#!/bin/sh
trap 'echo saved >/data/rows; exit' TERM
httpd -f -p 80 & wait`

export let fleet: DeployTier
export let engines: HostEngines

/** Starts the hosts before the calling file's tests, and stops them afterwards. */
export function useDataSite(): void {
  beforeAll(open)
  afterAll(close)
}

async function open() {
  fleet = await DeployTier.open([1, 2])
  engines = new HostEngines(fleet.tier)
  await startEngine()
  const root = `${fleet.tier.directory}/image`
  const build = `mkdir -p "$0/bin" "$0/www/files/cgi-bin" && cd "$0" && cp /bin/busybox bin && chroot . /bin/busybox --install -s /bin
    echo "$1" >www/files/cgi-bin/f && echo "$2" >bin/postgres && echo "$3" >bin/redis-server && chmod +x www/files/cgi-bin/f bin/postgres bin/redis-server && tar -cf "$0.tar" .`
  execFileSync('sh', ['-ec', build, root, CGI, DATABASE, REDIS])
  const add = (name: string, ...lines: string[]) =>
    engines.docker(2, 'import', ...lines.flatMap(line => ['-c', line]), `${root}.tar`, name)
  for (const version of ['1', '2'])
    await add(
      `notes:${version}`,
      'WORKDIR /www',
      'VOLUME /data /tmp',
      'CMD ["httpd", "-f", "-h", "/www/files"]',
    )
  await add('redis:1', 'VOLUME /data', 'CMD ["redis-server"]')
  for (const version of ['1', '2', 'bad', 'hung', 'elsewhere'])
    await add(
      `pg:${version}`,
      `ENV VERSION=${version} PGDATA=${version === 'elsewhere' ? '/other' : PGDATA}`,
      'CMD ["postgres"]',
    )
}

async function close() {
  await fleet[Symbol.asyncDispose]()
  engines[Symbol.dispose]()
}

export function startEngine(): Promise<void> {
  return engines.start(2, ['--host=unix:///run/docker.sock'])
}

export function application(name: string) {
  const muster = async (status: number, ...args: string[]) => {
    const ended = await runAccepting(args, words => fleet.muster(name, words))
    expect(ended.status, ended.output).toBe(status)
    return ended.output
  }
  fleet.commit(name, 'v1')
  return {
    muster,
    /**
     * Returns the application's route, and removes the application after the test, because only one
     * application at a time can use the domain `*`.
     */
    get domains() {
      onTestFinished(async () => {
        await muster(0, 'deploy', '--remove', ACCEPT)
      })
      return `*/cgi-bin/f/${name}`
    },
    deploy: (services: object, status = 0, ...args: string[]) => {
      fleet.configure(name, [1, 2], services)
      return muster(status, 'deploy', '--canary-time', '0', ...args)
    },
    ask: (query: string) => sh(`curl -sS '${fleet.tier.site}cgi-bin/f/${name}?${query}'`),
    /**
     * Returns `PATH:LINE` for each line of each file in the host's snapshots that were made for
     * `reason`. Only snapshots that are stored as directories are searched.
     */
    kept: (host: number, reason = 'set-aside') =>
      sh(`cd ${fleet.tier.directory}/host-${host}/s/apps/${name}/volumes/snapshots || exit 0
        for file in $(grep -ls '"${reason}"' */snapshot.json); do (cd "\${file%/*}/files" && grep -r . .); done; :`),
  }
}

export const sh = (line: string) => execFileSync('sh', ['-c', line], { encoding: 'utf8' })
export const onSecond = () => ({ hosts: fleet.destination(2) })
export const containerOf = async (name: string) =>
  (await engines.docker(2, 'ps', '-q', `--filter=name=${name}`)).trim()
export const rowsOf = (volume: string) =>
  readFileSync(`${fleet.tier.directory}/docker-2/data-root/volumes/${volume}/_data/rows`, 'utf8')
    .trim()
    .replaceAll('\n', ', ')

/**
 * Measures backing up and restoring 1 GB of PostgreSQL data, 100 MB of SQLite data and 10,000 files.
 * Compares Muster with running the database dumps and restic by hand.
 */
import { execFile } from 'node:child_process'
import { chmodSync, existsSync, readFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { setTimeout as pause } from 'node:timers/promises'
import { promisify } from 'node:util'
import { systemClock, waitForLock } from '../src/base/tools/index.ts'
import { apiRequest } from '../src/cluster/api/index.ts'
import { DeployTier } from '../test/harness/deploy-tier.ts'
import { EMPTY_IMAGE, HostEngines } from '../test/harness/host-engines.ts'
import { TINY_APP } from '../test/harness/programs.ts'
import { eventually } from '../test/harness/wait.ts'
import { agentPid, severalAtOnce } from './applications.ts'
import type { Bench } from './bench.ts'
import { statusMib } from './cpu.ts'
import { head, row } from './table.ts'

const HOSTS = [1, 2]
const INTERVAL_MS = 900_000
/** The container runs this machine's PostgreSQL. */
const DATABASE = {
  image: EMPTY_IMAGE,
  entrypoint: [
    'sh',
    '-c',
    `mkdir -pm 1777 /tmp /var/run/postgresql; echo "$0" >/tmp/start; exec sh /tmp/start "$@"`,
    readFileSync('test/package/deploy/postgres.sh', 'utf8'),
  ],
  command: ['postgres'],
  port: 5432,
  env: {
    POSTGRES_PASSWORD: 'secret',
    PGDATA: '/var/lib/postgresql/data',
    PATH: '/usr/lib/postgresql/15/bin:/usr/bin',
  },
  volumes: [
    'data:/var/lib/postgresql/data',
    ...['/usr', '/bin', '/lib', '/lib64', '/etc/passwd', '/etc/group']
      .filter(existsSync)
      .map(path => `${path}:${path}:ro`),
  ],
}
const FILL = `$db pgbench -q -i -I dtGvp -s 67
  sqlite3 $data/notes.db 'CREATE TABLE notes AS SELECT hex(randomblob(490)) FROM generate_series(1, 100000)'
  mkdir $data/uploads; head -c 100000000 /dev/urandom | split -a 4 -b 10000 - $data/uploads/
  $db psql -c CHECKPOINT; restic init; sync`
const BACK_UP = `$db pg_dump | restic backup --stdin --tag db
  sqlite3 $data/notes.db '.backup notes.db'; restic backup --tag files notes.db $data/uploads`
const RESTORE = `$db createdb copy; restic dump --tag db latest stdin | $db psql -q copy; $db vacuumdb -Z copy
  restic restore --tag files latest --target restored; $db psql -c CHECKPOINT; sync`

export async function backupTable(bench: Bench): Promise<void> {
  // The applications' users must be able to traverse this run's private temporary directory.
  chmodSync(tmpdir(), 0o711)
  await using fleet = await DeployTier.open(HOSTS)
  const engines = new HostEngines(fleet.tier)
  try {
    await engines.start(2, ['--host=unix:///run/docker.sock'])
    await measureLarge(fleet, engines, bench)
    await measureUnchanged(fleet, bench)
  } finally {
    await fleet.machines.cutPower(2)
    engines[Symbol.dispose]()
  }
}

async function measureLarge(fleet: DeployTier, engines: HostEngines, bench: Bench): Promise<void> {
  const hosts = fleet.destination(2)
  const web = { command: 'perl tiny-app.pl web', domains: '*', data: true, hosts }
  await add(fleet, 'shop', { web, db: { ...DATABASE, hosts } })
  await type(fleet, 'shop', 'backup')
  const folderOn = (host: number) => `${fleet.tier.directory}/host-${host}/s/apps/shop`
  const db = `docker -H unix://${engines.socketOf(2)} exec -i -e PGUSER=postgres ${(await engines.docker(2, 'ps', '-q')).trim()}`
  const env = {
    ...process.env,
    db,
    data: `${folderOn(2)}/data`,
    RESTIC_REPOSITORY: 'by-hand',
    RESTIC_PASSWORD: 'any',
    RESTIC_CACHE_DIR: 'cache',
  }
  const byHand = (lines: string) =>
    promisify(execFile)('bash', ['-eo', 'pipefail', '-c', lines], { cwd: bench.directory, env })
  const pids = await Promise.all(HOSTS.map(host => agentPid(fleet, host)))
  const measure = (title: string, work: () => Promise<unknown>) => {
    bench.note(title)
    return whileVisited(fleet, pids, work)
  }
  await measure('filling', () => byHand(FILL))
  const rest = await measure('idle', () => pause(10_000))
  // The two hosts share this machine's cores, so hold back the backup host's pull until the backup is
  // done.
  const lock = await waitForLock(`${folderOn(1)}/backups/lock`, Infinity, systemClock)
  const backup = await measure('backup', () => runTasks(fleet, 2, 'shop'))
  lock?.release()
  const pull = await measure('pull', () => runTasks(fleet, 1, 'shop'))
  const theirBackup = await measure('backup by hand', () => byHand(BACK_UP))
  const theirRestore = await measure('restore by hand', () => byHand(RESTORE))
  const restore = await measure('restore', () => type(fleet, 'shop', 'restore', '--yes'))
  await type(fleet, 'shop', 'deploy', '--remove')
  console.log(head('backups', 'by hand'))
  console.log(row('a backup; s', [backup.seconds], [theirBackup.seconds], 1))
  console.log(row('copy to the backup host; s', [pull.seconds], [], 1))
  console.log(row('a restore; s', [restore.seconds], [theirRestore.seconds], 1))
  console.log(head('during the backup', 'idle'))
  console.log(row("the site's 99th percentile; ms", [backup.p99Ms], [rest.p99Ms], 1))
  console.log(row('the same by hand; ms', [theirBackup.p99Ms], [rest.p99Ms], 1))
  console.log(
    row('both agents, including the copy; MiB', [Math.max(backup.mib, pull.mib)], [rest.mib], 1),
  )
}

async function measureUnchanged(fleet: DeployTier, bench: Bench): Promise<void> {
  bench.note('fifty applications')
  const names = Array.from({ length: 50 }, (_, index) => `app${index}`)
  const worker = {
    command: 'perl tiny-app.pl worker',
    data: ['version'],
    restart: { stable: '1s' },
    hosts: fleet.destination(2),
  }
  await severalAtOnce(names, name => add(fleet, name, { worker }))
  const round = async () => {
    for (const host of [2, 1]) await Promise.all(names.map(name => runTasks(fleet, host, name, 2_000)))
  }
  await round()
  const pid = await agentPid(fleet, 2)
  // Fields 14 to 17 hold the CPU time of the process and its children, in ticks of 10 ms.
  const cpuMs = () =>
    readFileSync(`/proc/${pid}/stat`, 'utf8')
      .replace(/.*\) /, '')
      .split(' ')
      .slice(11, 15)
      .reduce((sum, ticks) => sum + 10 * Number(ticks), 0)
  const beforeMs = cpuMs()
  await round()
  console.log(head('fifty unchanged applications', ''))
  console.log(
    row('backups every 15 min; % of a core', [(100 * (cpuMs() - beforeMs)) / INTERVAL_MS], [], 2),
  )
}

async function whileVisited(fleet: DeployTier, pids: readonly number[], work: () => Promise<unknown>) {
  const startMs = performance.now()
  const times = [] as number[]
  const over = new AbortController()
  let mib = 0
  const visit = async () => {
    for (; !over.signal.aborted; await pause(20)) {
      const sentMs = performance.now()
      await (await fetch(fleet.tier.site)).text()
      times.push(performance.now() - sentMs)
      mib = Math.max(
        mib,
        pids.reduce((sum, pid) => sum + statusMib(pid, 'VmRSS'), 0),
      )
    }
  }
  await Promise.all([visit(), work().finally(() => over.abort())])
  return {
    seconds: (performance.now() - startMs) / 1_000,
    p99Ms: times.sort((a, b) => a - b)[Math.floor(times.length * 0.99)] ?? 0,
    mib,
  }
}

/** Runs a host's backup tasks to completion. Host 2 makes snapshots, and host 1 pulls them. */
async function runTasks(
  fleet: DeployTier,
  host: number,
  application: string,
  pauseMs = 200,
): Promise<void> {
  const { socket } = fleet.agent(host)
  await apiRequest(socket, 'POST /internal/backups', { application, isPull: host === 1 })
  const { problems } = await eventually(
    () => apiRequest(socket, 'GET /internal/backups', { application }),
    ({ isBusy }) => !isBusy,
    pauseMs,
    INTERVAL_MS,
  )
  if (problems.length > 0) throw new Error(JSON.stringify(problems))
}

async function add(fleet: DeployTier, name: string, services: object): Promise<void> {
  fleet.configure(name, HOSTS, services)
  fleet.commit(name, 'v1', TINY_APP)
  await type(fleet, name, 'deploy', '--canary-time', '0')
}

async function type(fleet: DeployTier, name: string, ...args: string[]): Promise<void> {
  const { status, output } = await fleet.muster(name, args)
  if (status !== 0) throw new Error(output)
}

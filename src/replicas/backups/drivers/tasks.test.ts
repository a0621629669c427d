/**
 * Tests the backup tasks of one host, with real restic and SQLite.
 * @module-tag system
 */
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync, rmSync } from 'node:fs'
import { createServer } from 'node:http'
import { type AddressInfo, connect } from 'node:net'
import { expect, onTestFinished, test, vi } from 'vitest'
import { eventually, until } from '../../../../test/harness/wait.ts'
import { folderWith } from '../../../../test/support/folder-with.ts'
import { run, Scope, silentLog, systemClock } from '../../../base/tools/index.ts'
import { AppDirectory, Volumes } from '../../../host/volumes/index.ts'
import { mergeSnapshotCopies } from '../listing.ts'
import { EARLY_DELETION } from '../retention.ts'
import { DAY_MS } from '../rules.ts'
import { Backups } from './backups.ts'
import { listDirectory, readPiece } from './pieces.ts'
import { pullSnapshot } from './pull.ts'
import { Repository } from './repository.ts'
import { ensureOffsiteWritable, listSnapshots } from './restic.ts'
import { restoreFiles } from './restore.ts'
import { TaskRun } from './task-run.ts'
import { Tasks } from './tasks.ts'

const { signal } = new AbortController()

const USER = 'nobody'

/**
 * Sets up a host with the application `wiki` and its backup tasks.
 * @param hasBucket whether to add a `backup.repository`, which is the local directory `bucket`
 */
async function host(hasBucket = false) {
  const stateDir = folderWith({ 'apps/wiki/data/page': 'first' })
  const cwd = `${stateDir}/apps/wiki`
  const repository = new Repository(stateDir, 'wiki')
  const bucket = { repository: `${cwd}/bucket`, password: 'b'.repeat(32) }
  const offsite = hasBucket ? bucket : undefined
  if (hasBucket) await ensureOffsiteWritable(bucket, signal)
  const settings = { password: 'a'.repeat(32), exclude: [], include: [], sources: {}, offsite }
  await repository.writeSettings(settings)
  const volumes = [{ name: 'DATA_DIR', host: 'a', ip: '::1', generation: 1, users: [] }]
  const store = new Volumes({ application: 'wiki', directory: cwd, user: USER, dockerSocket: '' })
  const skew = { ms: 0 }
  const clock = Object.assign(Object.create(systemClock), { wallMs: () => Date.now() + skew.ms })
  const deps = {
    clock,
    log: silentLog,
    storage: { stateDir, application: 'wiki', volumes: store },
    ip: '::1',
    peers: undefined as never,
    nodeAt: () => undefined,
  }
  const tasks = new Tasks(
    repository,
    { volumes, databases: [], settings: { services: {} } },
    deps,
  ).list(settings)
  const sh = (line: string) => execFileSync('sh', ['-ec', line], { cwd, encoding: 'utf8' }).trim()
  /** Runs the named task, and returns the problem that it reported, if any. */
  const runTask = async (name = 'snapshot of DATA_DIR') => {
    for (const task of tasks.filter(each => each.name === name))
      await new TaskRun(repository, [repository], systemClock, signal).run(task)
    return repository.catalog.runs[name]?.problem
  }
  const restore = (from?: Parameters<typeof restoreFiles>[1]) => {
    const files = new AppDirectory(
      sh(`mkdir -p out/files; chown ${USER} out/files; realpath out/files`),
    )
    const { id = '' } = repository.catalog.snapshots[0] ?? {}
    return restoreFiles({ repository, volumes: store }, from ?? { id }, files, signal)
  }
  return { stateDir, cwd, repository, bucket, skew, sh, runTask, restore }
}

/** Returns the codes of the alerts that an agent would raise for the saved catalog. */
async function readAlerts(stateDir: string): Promise<string[]> {
  await using scope = new Scope()
  const deps = {
    stateDir,
    clock: systemClock,
    log: silentLog,
    serf: { local: () => ({ ip: '::1' }) },
    state: { table: () => undefined },
    applications: { reports: () => [{ name: 'wiki', complete: [] }], reportOf: () => ({ lease: {} }) },
  }
  const backups = new Backups(deps as never, scope)
  backups.volumes()
  return backups.alerts().map(({ code }) => code)
}

test('an unchanged volume reuses its snapshot, forgetting a snapshot frees space, and a lost catalog loses no snapshot', async () => {
  const { stateDir, repository, sh, runTask, restore } = await host()
  const { catalog, paths } = repository
  sh('head -c 3M /dev/urandom >data/large')
  await eventually(runTask, () => catalog.snapshots.some(({ atMs, untilMs }) => untilMs > atMs))
  sh('rm data/large; printf other >data/page')
  await runTask()
  expect(catalog.bytes).toBeGreaterThan(3e6)
  await repository.forget(catalog.snapshots.slice(1), 1e7, signal)
  expect(catalog.bytes).toBeLessThan(2e6)
  await restore()
  expect(sh('cat out/files/*')).toBe('other')
  rmSync(paths.catalog)
  expect(await new Repository(stateDir, 'wiki').list(signal)).toMatchObject([
    { volume: 'DATA_DIR', atMs: catalog.snapshots[0]?.atMs },
  ])
})

test("a backup works regardless of what root's .bashrc does", async () => {
  vi.stubEnv('HOME', folderWith({ '.bashrc': 'exit 1' }))
  onTestFinished(() => void vi.unstubAllEnvs())
  const { runTask } = await host()
  expect(await runTask()).toBeUndefined()
})

test('the repository check finds a damaged file', async () => {
  const { sh, runTask } = await host()
  expect([await runTask(), await runTask('check'), await runTask('check')]).toEqual([
    undefined,
    undefined,
    undefined,
  ])
  sh('find backups/restic/data -type f -exec shred -x -n 1 {} +')
  expect(await runTask('check')).toMatchObject({ kind: 'damaged' })
})

test.for(['journal_mode=WAL', 'journal_mode=DELETE', 'locking_mode=EXCLUSIVE'])(
  'a busy SQLite database with %s is intact in its snapshot',
  async mode => {
    const { cwd, sh, runTask, restore } = await host()
    sh(
      `sqlite3 'data/a $b.db' 'CREATE TABLE rows AS SELECT randomblob(500) AS text FROM generate_series(1, 999)'; touch 'data/aé$b.db'`,
    )
    const writer = spawn(
      'sqlite3',
      ['-cmd', '.timeout 9000', '-cmd', `PRAGMA ${mode}`, 'data/a $b.db'],
      { cwd },
    )
    const timer = setInterval(
      () => writer.stdin.write('UPDATE rows SET text = randomblob(500);\n'),
      700,
    )
    onTestFinished(() => {
      clearInterval(timer)
      writer.kill()
    })
    expect(await runTask()).toBeUndefined()
    await restore()
    expect(sh(`sqlite3 'out/files/a $b.db' 'PRAGMA integrity_check; SELECT COUNT(*) FROM rows'`)).toBe(
      'ok\n999',
    )
    expect(listDirectory(`${cwd}/out/files`)).toContain('aé$b.db')
  },
)

test('a lost volume is not backed up (V15)', async () => {
  const { repository, sh, runTask } = await host()
  await runTask()
  sh('rm -r data; mkdir data; echo image >data/page')
  expect((await runTask())?.text).toContain('the volume DATA_DIR is lost')
  expect(repository.catalog.snapshots).toHaveLength(1)
})

test('a snapshot taken while the clock was a year ahead raises an alert, and later snapshots still count as newer (V20)', async () => {
  const { stateDir, repository, skew, sh, runTask, restore } = await host()
  skew.ms = 365 * DAY_MS
  await runTask()
  skew.ms = 0
  sh('printf later >data/page')
  await runTask()
  expect(await readAlerts(stateDir)).toEqual(['backup-in-future'])
  rmSync(repository.paths.catalog)
  const snapshots = await new Repository(stateDir, 'wiki').list(signal)
  const listed = mergeSnapshotCopies([
    { host: 'a', isOffsite: false, snapshots: snapshots.toReversed() },
  ])
  expect(listed.map(({ sequence }) => sequence)).toEqual([2, 1])
  await restore(listed[0])
  expect(sh('cat out/files/page')).toBe('later')
})

test.for(['upload of DATA_DIR', 'check of backup.repository'])(
  'the %s notices an emptied bucket, and the next upload fills it again (S58)',
  async task => {
    const { stateDir, bucket, sh, runTask, restore } = await host(true)
    for (const name of ['snapshot of DATA_DIR', task, 'upload of DATA_DIR'])
      expect(await runTask(name)).toBeUndefined()
    expect(await readAlerts(stateDir)).toEqual([])
    sh('rm -r bucket/snapshots/* bucket/index/* bucket/data/*/*')
    await runTask(task)
    expect(await readAlerts(stateDir)).toEqual(['backup-missing'])
    expect(await runTask('upload of DATA_DIR')).toBeUndefined()
    const [uploaded] = await listSnapshots(bucket, 'wiki', signal)
    await restore({ id: uploaded?.id ?? '', offsite: bucket })
    expect(sh('cat out/files/page')).toBe('first')
  },
)

test('a lock in the bucket is removed once its owner has died (V26)', async () => {
  const { cwd, bucket, runTask } = await host(true)
  const check = 'check of backup.repository'
  await runTask(check) // the first run only sets the schedule
  const env = { ...process.env, RESTIC_REPOSITORY: bucket.repository, RESTIC_PASSWORD: bucket.password }
  const owner = spawn('restic', ['--no-cache', 'backup', '--stdin'], { env })
  onTestFinished(() => void owner.kill('SIGKILL'))
  await until(() => listDirectory(`${cwd}/bucket/locks`).some(name => name.length === 64))
  const { text } = (await runTask(check)) ?? {}
  expect(text).toContain('Muster removes a lock once it is 30 minutes old')
  expect(text).not.toContain('unlock')
  owner.kill('SIGKILL')
  await once(owner, 'exit')
  expect(await runTask(check)).toBeUndefined()
  expect(listDirectory(`${cwd}/bucket/locks`)).toEqual([])
})

test('idle connections from other processes cannot keep a host from pulling a snapshot (S61)', async () => {
  const source = await host()
  const target = await host()
  await source.runTask()
  const { id = '' } = source.repository.catalog.snapshots[0] ?? {}
  await target.repository.create(signal)
  const known = readListeningPorts()
  const flooded = Promise.withResolvers<void>()
  const read = (piece: Parameters<typeof readPiece>[1]) =>
    flooded.promise.then(() => readPiece(source.repository.paths.repository, piece))
  const pulled = pullSnapshot(target.repository, { id }, 'a'.repeat(32), read, signal)
  const findPort = () => readListeningPorts().find(port => !known.includes(port)) ?? 0
  const port = await eventually(findPort, Boolean, 1)
  let displaced = 0
  for (let count = 0; count < 400; count++) {
    const stranger = connect(port, '127.0.0.1').on('error', () => undefined)
    onTestFinished(() => void stranger.destroy())
    await once(stranger.on('close', () => displaced++).resume(), 'connect')
  }
  await until(() => displaced >= 100)
  flooded.resolve()
  await pulled
  expect(await listSnapshots(target.repository.location, 'wiki', signal)).toMatchObject([
    { original: id },
  ])
})

test('an endless line of output from a compromised program does not crash the calling process', async () => {
  await expect(run(['sh', '-c', 'head -c 600M /dev/zero >&2; exit 1'])).rejects.toThrow('sh failed')
})

/** Lists the IPv4 ports on which something is listening in this test worker's network namespace. */
function readListeningPorts(): number[] {
  const rows = readFileSync('/proc/self/net/tcp', 'utf8').matchAll(/:(\w{4}) 0{8}:0000 0A/g)
  return [...rows].map(([, port = '']) => Number.parseInt(port, 16))
}

test('deleting snapshots early raises an alert for three days (S63)', async () => {
  const { stateDir, repository, runTask } = await host()
  await runTask()
  for (const [days, alerts] of [
    [2, ['backup-history-short']],
    [4, []],
  ] as const) {
    repository.catalog.runs[EARLY_DELETION] = {
      startMs: Date.now() - days * DAY_MS,
      durationMs: 0,
      failures: 0,
    }
    await repository.saveCatalog()
    expect(await readAlerts(stateDir)).toEqual(alerts)
  }
})

test('a repository that keeps refusing is reported with its reason, and not as a timeout (C6)', async () => {
  const { bucket } = await host(true)
  const config = readFileSync(`${bucket.repository}/config`)
  await using server = createServer((request, response) =>
    request.url === '/config'
      ? response.setHeader('content-length', config.length).end(config)
      : response.writeHead(503).end(),
  )
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const repository = `rest:http://127.0.0.1:${(server.address() as AddressInfo).port}/`
  await expect(listSnapshots({ ...bucket, repository }, 'wiki', signal)).rejects.toThrow(
    /keeps failing: .*503/,
  )
})

const TEST_RESTORE = 'test restore of DATA_DIR from a'
const DATABASE = `sqlite3 data/shop.db "CREATE TABLE orders (text); CREATE INDEX texts ON orders (text);
  WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 2000) INSERT INTO orders SELECT hex(randomblob(20)) FROM n"`

test('a test restore of healthy data raises no alert, and leaves nothing behind (V41)', async () => {
  const { stateDir, repository, sh, runTask } = await host()
  sh(DATABASE)
  // This database is healthy, but only its application has the collation.
  sh(
    `sqlite3 data/app.db "CREATE TABLE t (a COLLATE NOCASE); CREATE INDEX i ON t (a); INSERT INTO t VALUES ('x');" '.dbconfig defensive off' "PRAGMA writable_schema = 1; UPDATE sqlite_master SET sql = replace(sql, 'NOCASE', 'own')"`,
  )
  await runTask()
  expect(await runTask(TEST_RESTORE)).toBeUndefined()
  expect(Number(repository.catalog.runs[TEST_RESTORE]?.digest)).toBeGreaterThan(0)
  expect(await readAlerts(stateDir)).toEqual([])
  expect(sh('ls volumes/temporary')).toBe('')
})

test.for([
  [
    'a corrupt SQLite file',
    'dd if=/dev/zero of=data/shop.db bs=4096 seek=9 count=2 conv=notrunc 2>&1',
    ':',
    { kind: 'failed', text: expect.stringMatching(/SQLite database is damaged.*shop.db/) },
  ],
  [
    'a damaged repository',
    ':',
    'find backups/restic/data -type f -exec shred -x -n 1 {} +',
    { kind: 'damaged' },
  ],
] as const)('a test restore finds %s (V41)', async ([, beforeBackup, afterBackup, problem]) => {
  const { sh, runTask } = await host()
  sh(`${DATABASE}; ${beforeBackup}`)
  expect(await runTask()).toBeUndefined()
  sh(afterBackup)
  expect(await runTask(TEST_RESTORE)).toMatchObject(problem)
})

test('a test restore is skipped if the volume would not fit (V41)', async () => {
  const { repository, runTask } = await host()
  await runTask()
  for (const snapshot of repository.catalog.snapshots) snapshot.bytes = 2 ** 50
  expect(await runTask(TEST_RESTORE)).toMatchObject({ kind: 'no-room' })
})

test('a restored program has no file capabilities (S71)', async () => {
  const { sh, runTask, restore } = await host()
  sh('cp /bin/true data/tool; setcap cap_net_raw+ep data/tool')
  await runTask()
  await restore()
  expect(sh('getcap -r data out/files')).toBe('data/tool cap_net_raw=ep')
})

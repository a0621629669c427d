/**
 * Backs up a volume that has no room for a local copy (S78), with real restic and a real small disk. The two
 * hosts call each other's handlers directly.
 * @module-tag system
 */
import { execFileSync } from 'node:child_process'
import { rmSync } from 'node:fs'
import { expect, onTestFinished, test } from 'vitest'
import { folderWith } from '../../../../test/support/folder-with.ts'
import { startWriter } from '../../../../test/support/live-files.ts'
import { shellIn, volumesIn } from '../../../../test/support/volume-host.ts'
import { silentLog, systemClock } from '../../../base/tools/index.ts'
import { makeDirectory } from '../../../host/volumes/drivers/snapshots.ts'
import { BACKUP_ROUTES } from '../routes.ts'
import type { BackupSettings, Snapshot } from '../schema.ts'
import { FileExchange } from './file-exchange.ts'
import { Inbox } from './inbox.ts'
import { deriveToken } from './pieces.ts'
import { Repository } from './repository.ts'
import { ensureOffsiteWritable, listSnapshots } from './restic.ts'
import { restoreFiles } from './restore.ts'
import { TaskRun } from './task-run.ts'
import { Tasks } from './tasks.ts'

const { signal } = new AbortController()
const PASSWORD = 'a'.repeat(32)
const KEY = 'd'.repeat(32)
const RELEASE = {
  hosts: { a: '::1', b: '::2' },
  volumes: [{ name: 'DATA_DIR', host: 'a', ip: '::1', generation: 1, users: [] }],
  databases: [],
  settings: { services: {} },
}
const SNAPSHOT = 'snapshot of DATA_DIR'
const PULL = 'pull of DATA_DIR from a'
const UPLOAD = 'upload of DATA_DIR'

async function startSite({ hasBackupHost = true } = {}) {
  const root = folderWith({ 'a/.keep': '' })
  const sh = shellIn(root)
  sh(
    'mount -t tmpfs -o size=360m tmpfs a; mkdir -p a/apps/wiki/data; cd a/apps/wiki/data; head -c 140M /dev/urandom >video; echo first >page',
  )
  onTestFinished(() => void execFileSync('umount', ['--lazy', `${root}/a`]))
  const bucket = { repository: `${root}/bucket`, password: 'c'.repeat(32) }
  await ensureOffsiteWritable(bucket, signal)
  const ask = async (node: 'a' | 'b', endpoint: string, request: object) => {
    const { repository, exchange } = hosts[node]
    const { snapshots, direct = [] } = repository.catalog
    if (endpoint === 'GET /internal/backups')
      return { snapshots, inInbox: direct.filter(({ place }) => place === 'inbox') }
    const route = BACKUP_ROUTES[endpoint as 'GET /internal/backup-file']
    const parsed = route.query.parse(Object.fromEntries(new URLSearchParams(request as never)))
    return await (endpoint.startsWith('GET') ? exchange.read(parsed) : exchange.changeInbox(parsed))
  }
  const makeHost = async (name: 'a' | 'b', own: Partial<BackupSettings>) => {
    const stateDir = `${root}/${name}`
    const repository = new Repository(stateDir, 'wiki')
    const settings = { password: name.repeat(32), exclude: [], include: [], sources: {}, ...own }
    await repository.writeSettings(settings)
    const volumes = volumesIn(`${stateDir}/apps/wiki`)
    const deps = {
      clock: systemClock,
      log: silentLog,
      storage: { stateDir, application: 'wiki', volumes },
      ip: RELEASE.hosts[name],
      peers: { ask } as never,
      nodeAt: (ip?: string) => (ip === '::1' ? 'a' : 'b'),
    }
    const tasks = new Tasks(repository, RELEASE, deps).list(settings)
    const run = async (wanted: string) => {
      for (const task of tasks.filter(each => each.name === wanted))
        await new TaskRun(repository, [repository], systemClock, signal).run(task)
      expect(repository.catalog.runs[wanted]).toMatchObject({ failures: 0, problem: undefined })
    }
    return { repository, volumes, run, exchange: new FileExchange(repository, settings, deps) }
  }
  const hosts = {
    a: await makeHost('a', { offsite: bucket, ...(hasBackupHost && { copyHost: 'b', copyKey: KEY }) }),
    b: await makeHost('b', { sources: { '::1': PASSWORD }, sourceKeys: { '::1': KEY } }),
  }
  /** Restores a snapshot on the backup host, and returns the text of its page. */
  const restore = async (snapshot: Snapshot | undefined, offsite?: typeof bucket) => {
    rmSync(`${root}/out`, { recursive: true, force: true })
    await restoreFiles(hosts.b, { id: '', ...snapshot, offsite }, makeDirectory(`${root}/out`), signal)
    return sh('cmp out/video a/apps/wiki/data/video; cat out/page')
  }
  return { root, sh, bucket, ask, restore, ...hosts }
}

test('a volume without room for a local copy reaches the backup host and the bucket', async () => {
  const { root, sh, a, b, bucket, restore } = await startSite()
  const backUp = async () => {
    await a.run(SNAPSHOT)
    await a.run(UPLOAD)
    await b.run(PULL)
  }
  await backUp()
  sh('echo second >a/apps/wiki/data/page')
  await startWriter(
    root,
    `${root}/a/apps/wiki/data`,
    `import time\nprint()\nwhile True: open('log', 'a').write('x'); time.sleep(0.01)`,
  )
  await backUp()
  expect(a.repository.catalog.snapshots).toEqual([])
  const [second, first] = b.repository.catalog.snapshots
  expect(second?.changes).toBeDefined()
  expect([await restore(first), await restore(second)]).toEqual(['first', 'second'])
  expect(b.repository.catalog.bytes).toBeLessThan(150 * 2 ** 20)
  await b.run('test restore of DATA_DIR from a')
  const [uploaded] = await listSnapshots(bucket, 'wiki', signal)
  expect(uploaded?.changes).toBeDefined()
  expect(await restore(uploaded, bucket)).toBe('second')

  rmSync(b.repository.paths.catalog)
  expect(await new Repository(`${root}/b`, 'wiki').list(signal)).toMatchObject([
    { id: second?.id },
    { id: first?.id },
  ])
})

test('a single host backs up directly to the bucket, and locally again once there is room', async () => {
  const { sh, a, bucket, restore } = await startSite({ hasBackupHost: false })
  await a.run(SNAPSHOT)
  await a.run(UPLOAD)
  expect(await restore((await listSnapshots(bucket, 'wiki', signal))[0], bucket)).toBe('first')
  sh('mount -o remount,size=700m a')
  await a.run(SNAPSHOT)
  expect(a.repository.catalog).toMatchObject({ lacksRoom: [], snapshots: [{ volume: 'DATA_DIR' }] })
})

test("the host with the data can neither delete nor change the backup host's snapshots", async () => {
  const { sh, a, b, ask, restore } = await startSite()
  await a.run(SNAPSHOT)
  await b.run(PULL)
  const [snapshot] = b.repository.catalog.snapshots
  const request = { application: 'wiki', token: deriveToken('push', KEY) }
  const change = (path: string, isUnlock: boolean, token = request.token) =>
    ask('b', 'POST /internal/backup-file', { ...request, token, path, isUnlock })
  const path = `snapshots/${snapshot?.id}`
  const junk = `index/${'0'.repeat(64)}`
  sh(
    `mkdir -p a/apps/wiki/backups/work/outgoing/{index,snapshots}; cd a/apps/wiki/backups/work/outgoing; echo junk | tee ${path} >${junk}`,
  )
  await expect(change(path, true)).rejects.toThrow('only a lock')
  for (const token of [deriveToken('pull', KEY), deriveToken('push', PASSWORD)])
    await expect(change(junk, false, token)).rejects.toThrow('does not match')
  await change(path, false)
  await change(junk, false)
  expect(await restore(snapshot)).toBe('first')
})

test('an inbox is pruned without affecting the snapshots that came through it', async () => {
  const { sh, a, b, restore } = await startSite()
  await a.run(SNAPSHOT)
  await b.run(PULL)
  const inbox = 'b/apps/wiki/backups/inboxes/*'
  sh('echo second >a/apps/wiki/data/page')
  await a.run(SNAPSHOT)
  await b.run(PULL)
  expect(sh(`ls ${inbox}/snapshots | wc -l`)).toBe('2')
  await new Inbox(b.repository, '::1', PASSWORD).prune(signal, 2)
  expect(sh(`ls ${inbox}/snapshots | wc -l`)).toBe('1')
  const [second, first] = b.repository.catalog.snapshots
  expect([await restore(first), await restore(second)]).toEqual(['first', 'second'])
})

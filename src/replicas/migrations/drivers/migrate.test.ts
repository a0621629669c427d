/** Opens the state that each released format really wrote. `test/formats/generate.sh` regenerates it. */
// @module-tag root
import { execFileSync, spawnSync } from 'node:child_process'
import fs, { existsSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { syncBuiltinESMExports } from 'node:module'
import { describe, expect, test } from 'vitest'
import { STORED_FILES } from '../../../../schema/stored-formats.ts'
import { PowerDisk } from '../../../../test/harness/power-disk.ts'
import { folderWith } from '../../../../test/support/folder-with.ts'
import { MUSTER } from '../../../../test/harness/programs.ts'
import { FIXTURE_FORMATS, readRows, unpackHost } from '../../../../test/support/format-fixture.ts'
import { readTree } from '../../../../test/support/volume-host.ts'
import { hashService } from '../../../application/index.ts'
import { CertificateFiles } from '../../../balancer/acme/drivers/certificate-files.ts'
import { openEventLog } from '../../../base/event-log/index.ts'
import { FORMAT, silentLog, systemClock } from '../../../base/tools/index.ts'
import { Keys } from '../../../cluster/api/server.ts'
import { deleteVolume } from '../../../deploy/host/drivers/deletions.ts'
import { readRecord } from '../../../host/supervisor/drivers/process/record.ts'
import {
  findDatabaseServer,
  findStoredVolumes,
  listApplications,
  readRelease,
  readRunningRelease,
} from '../../applications/index.ts'
import { listSnapshots } from '../../backups/index.ts'
import { readFormat } from './format-file.ts'
import { commitMigration, migrateState, undoMigration } from './migrate.ts'

const signal = new AbortController().signal
const deps = { clock: systemClock, log: silentLog }
const OLDER_FORMATS = FIXTURE_FORMATS.filter(format => format < FORMAT.number)

async function upgradeHost(format: number) {
  const host = unpackHost(format)
  await migrateState(host)
  await commitMigration(host.stateDir)
  return host
}

/** Runs `muster migrate check` with the host's files and users in their real places. */
function check({ root, manifest }: ReturnType<typeof unpackHost>) {
  const users = Object.entries(manifest.users)
  const script = `cp -a /etc/passwd /etc/group ${root}/etc; mount --bind ${root}/etc /etc; mount --bind ${root}/var/lib /var/lib
    ${users.map(([name, { uid, gid }]) => `echo ${name}:x:${uid}:${gid}::/:/bin/false >>/etc/passwd; echo ${name}:x:${gid}: >>/etc/group`).join('\n')}
    ip link set lo up; ip address add ${manifest.host.ip}/24 dev lo; exec "$@"`
  const command = ['sh', '-ec', script, 'sh', process.execPath, MUSTER, 'migrate', 'check']
  return spawnSync('unshare', ['--mount', '--net', ...command], { encoding: 'utf8' })
}

test('there is a fixture for every format', () => {
  expect(new Set(FIXTURE_FORMATS)).toEqual(new Set(Array(FORMAT.number + 1).keys()))
})

describe.each(FIXTURE_FORMATS)('a host of format %i', format => {
  test("passes the upgrade's check, which changes nothing (V33)", () => {
    const host = unpackHost(format)
    const before = readTree(host.stateDir)
    expect(check(host)).toMatchObject({ stderr: '', stdout: '/var/lib/muster\n', status: 0 })
    expect(readTree(host.stateDir)).toEqual(before)
  })

  test('keeps every release, with its settings and with digests that a rollback accepts (V33)', async () => {
    const { stateDir } = await upgradeHost(format)
    expect(readFormat(stateDir)).toEqual(FORMAT)
    const releases = listApplications(stateDir).flatMap(name =>
      readdirSync(`${stateDir}/apps/${name}/releases`).map(file =>
        readRelease(stateDir, name, file.replace('.json', '')),
      ),
    )
    const services = releases.flatMap(
      ({ origin }) => origin?.services.map(each => ({ ...each, salt: origin.salt })) ?? [],
    )
    expect(services.length).toBeGreaterThan(5)
    for (const { salt, written, digest } of services) expect(hashService(salt, written)).toBe(digest)
    const wiki = readRunningRelease(stateDir, 'wiki')
    expect(wiki?.settings.balancer?.pools['wiki_web']).toMatchObject({ client_limits: false })
    expect(JSON.stringify(releases)).not.toContain('visitor_limits')
  })

  test('protects the volumes of applications that are not deployed again (V36)', async () => {
    const { stateDir, manifest, open, root } = await upgradeHost(format)
    const { ip } = manifest.host
    const [volume] = await findStoredVolumes(open('wiki'), ip, signal)
    expect(volume).toMatchObject({ name: 'DATA_DIR', usedBy: ['web'] })
    const deletion = deleteVolume(
      open('wiki'),
      { name: 'DATA_DIR', isDryRun: false },
      { ip, signal, onLine() {} },
    )
    await expect(deletion).rejects.toThrow('web uses DATA_DIR')
    for (const { path, rows } of manifest.volumes) expect(readRows(root + path)).toEqual(rows)

    expect(findDatabaseServer('data', readRunningRelease(stateDir, 'shop'))?.engine).toBe('postgres')
    expect(open('shop').volumes.readRecords().volumes).toMatchObject([
      {
        name: 'data',
        hadData: true,
        images: [{ service: 'db', name: 'postgres:15', isServer: true }],
        credentials: { POSTGRES_PASSWORD: expect.any(String) },
      },
    ])
  })

  test('lists what was set aside as pinned snapshots with all their rows (V35)', async () => {
    const { stateDir, manifest, open } = await upgradeHost(format)
    const found = listApplications(stateDir).flatMap(application => {
      const { repository, volumes } = open(application)
      return repository
        .listAllSnapshots(volumes, manifest.host.ip)
        .filter(({ reason, isPinned }) => reason && isPinned)
        .map(({ volume, id }) => ({
          application,
          volume,
          rows: readRows(`${stateDir}/apps/${application}/volumes/snapshots/${id}/files`),
        }))
    })
    expect(new Set(found)).toEqual(
      new Set(
        manifest.setAside.map(({ application, volume, rows }) => ({ application, volume, rows })),
      ),
    )
  })

  test('lists every backup on the host and in the bucket, newest first', {
    tags: 'restic',
  }, async () => {
    const { manifest, open, offsite } = await upgradeHost(format)
    const expected = (application: string, place: string) =>
      idsOf(
        manifest.resticSnapshots
          .filter(each => each.application === application && each.location === place)
          .toReversed(),
      )
    // The order is only defined within a volume.
    const idsOf = (snapshots: readonly { id: string; volume: string }[]) =>
      snapshots.toSorted((a, b) => a.volume.localeCompare(b.volume)).map(({ id }) => id)
    for (const name of ['wiki', 'shop', 'gone'])
      expect(idsOf(open(name).repository.catalog.snapshots)).toEqual(expected(name, 'local'))
    expect(idsOf(await listSnapshots(open('shop').repository.location, 'shop', signal))).toEqual(
      expected('shop', 'local'),
    )
    expect(idsOf(await listSnapshots(offsite, 'wiki', signal))).toEqual(expected('wiki', 'offsite'))
  })

  test('keeps its certificate, dashboard key, history, process records and all other state', async () => {
    const { stateDir, manifest } = await upgradeHost(format)
    const [held] = await new CertificateFiles(stateDir).read([manifest.domain], silentLog)
    expect(held?.certificate).toBeDefined()
    const keys = new Keys(`${stateDir}/dashboard-keys.json`, deps)
    await keys.load()
    expect(keys.find(manifest.dashboardKey)).toMatchObject({ role: 'metrics' })
    expect(readRecord(`${stateDir}/services/wiki_web.json`)).toMatchObject({ ready: true })
    const eventLog = await openEventLog({ directory: `${stateDir}/event-log`, maxBytes: 2 ** 26 }, deps)
    const { records, damaged } = await eventLog.read({ limit: 1_000 })
    await eventLog.close()
    expect([damaged, JSON.stringify(records).includes('deploy wiki')]).toEqual([0, true])

    const read = (name: string) => JSON.parse(readFileSync(`${stateDir}/${name}`, 'utf8'))
    const stored = Object.keys(STORED_FILES).map(name => [name, name.replace('NAME', 'wiki')] as const)
    const present = stored.filter(
      ([, path]) => !path.startsWith('/') && existsSync(`${stateDir}/${path}`),
    )
    expect(present.length).toBeGreaterThan(12)
    for (const [name, path] of present)
      expect(STORED_FILES[name]?.safeParse(read(path)).error, name).toBeUndefined()
    expect(JSON.stringify(read('schedules.json'))).toContain(manifest.job)
    const entries: { key: string; value?: string }[] = read('shared-state.json').entries
    const rows = entries.flatMap(({ key, value }) =>
      value
        ? [[key, STORED_FILES[`shared-state.json ${key.split('/')[0]}`]?.parse(JSON.parse(value))]]
        : [],
    )
    expect(Object.fromEntries(rows)).toMatchObject({
      [`drain/${manifest.drain.server}/${manifest.drain.pool}`]: { reason: manifest.drain.reason },
      [`scale/${manifest.scale.service}`]: manifest.scale.replicas,
    })
  })
})

test.each([
  [
    'a renamed setting in the configuration',
    'etc/muster/muster.yaml',
    'pools: {}',
    'pools: { a: { visitor_limits: false } }',
    /unknown key "visitor_limits".*did you mean "client_limits"/,
  ],
  [
    'a release that it could not run',
    'var/lib/muster/apps/shop/releases',
    '"slots":',
    '"unheard_of":',
    /shop will not run/,
  ],
])('the check refuses a host with %s', (_, path, from, to, message) => {
  const host = unpackHost(0)
  const place = `${host.root}/${path}`
  for (const file of path.endsWith('.yaml')
    ? [place]
    : readdirSync(place).map(name => `${place}/${name}`))
    writeFileSync(file, readFileSync(file, 'utf8').replace(from, to))
  expect(check(host)).toMatchObject({ stderr: expect.stringMatching(message), stdout: '' })
})

test("a damaged release stops neither the check nor the migration of the host's other applications", async () => {
  const host = unpackHost(0)
  const releases = `${host.stateDir}/apps/shop/releases`
  for (const name of readdirSync(releases)) writeFileSync(`${releases}/${name}`, '{"settings')
  expect(check(host)).toMatchObject({ stderr: '', status: 0 })
  await migrateState(host)
  expect(readRunningRelease(host.stateDir, 'wiki')).toBeDefined()
  expect(host.open('shop').volumes.readRecords().volumes).toMatchObject([
    { name: 'data', hadData: true },
  ])
})

test("the snapshot of a removed application's volume doesn't change when the volume does", async () => {
  const host = unpackHost(0)
  const copy = host.manifest.setAside.find(({ cause }) => cause === 'remove') ?? expect.unreachable()
  // On one disk, format 0 made this copy with hard links.
  fs.linkSync(`${host.root}${copy.path}/orders.txt`, `${host.root}/in-the-volume`)
  await migrateState(host)
  fs.appendFileSync(`${host.root}/in-the-volume`, '<999>\n')
  const [snapshot] = host.open('gone').volumes.snapshots.list()
  expect(snapshot).toMatchObject({ reason: 'removed', generation: 1, sequence: 1 })
  expect(readRows(`${host.stateDir}/apps/gone/volumes/snapshots/${snapshot?.id}/files`)).toEqual(
    copy.rows,
  )
})

/** Returns the state's files, without empty directories and the values that differ between two runs. */
function readFiles(stateDir: string): string[] {
  return Object.entries(readTree(stateDir))
    .filter(([path, text]) => text !== 'directory' && !path.endsWith('.lock') && !path.endsWith('.tmp'))
    .map(([path, text]) =>
      /volumes\/(snapshots\/|records)/.test(path)
        ? `${path} ${text}`.replaceAll(/[0-9a-f]{64}|"(born|inode)":"\d+"/g, '')
        : `${path} ${text}`,
    )
    .sort()
}

test.each(OLDER_FORMATS)('undoing the migration of format %i brings back every file', async format => {
  const host = unpackHost(format)
  const before = readFiles(host.stateDir)
  await migrateState(host)
  expect(readFiles(host.stateDir)).not.toEqual(before)
  await undoMigration(host.stateDir)
  expect(readFiles(host.stateDir)).toEqual(before)
})

/**
 * Runs `work` as if its process were killed just before its `step`th change to a directory: that change
 * and all later ones fail.
 * @returns false if `work` made fewer changes
 */
async function killAtStep(
  step: number,
  work: () => Promise<void>,
  onKill = () => {},
): Promise<boolean> {
  let count = 0
  const patch = (module: object, name: string) => {
    const original = Reflect.get(module, name)
    Reflect.set(module, name, (...args: unknown[]) => {
      if (++count === step) onKill()
      if (count >= step) throw new Error('killed')
      return original(...args)
    })
    return () => Reflect.set(module, name, original)
  }
  const restores = [
    ...['renameSync', 'rmSync', 'rmdirSync', 'symlinkSync'].map(name => patch(fs, name)),
    ...['rename', 'rm'].map(name => patch(fs.promises, name)),
  ]
  syncBuiltinESMExports()
  await work().catch(() => undefined)
  for (const restore of restores) restore()
  syncBuiltinESMExports()
  return count >= step
}

test('a migration that is killed at any step is completed by the next agent', {
  tags: 'system',
  timeout: 600_000,
}, async () => {
  const expected = readFiles((await upgradeHost(0)).stateDir)
  let step = 0
  for (let isKilled = true; isKilled;) {
    const host = unpackHost(0)
    const upgrade = () => migrateState(host).then(() => commitMigration(host.stateDir))
    isKilled = await killAtStep(++step, upgrade)
    await upgrade()
    for (const name of listApplications(host.stateDir))
      await host.open(name).volumes.identifyDirectories()
    expect(readFiles(host.stateDir), `step ${step}`).toEqual(expected)
  }
  expect(step).toBeGreaterThan(25)
})

test('a migration loses nothing if the power fails at any step, or just afterwards (S72)', {
  tags: 'slow',
  timeout: 600_000,
}, async () => {
  const expected = readFiles((await upgradeHost(0)).stateDir)
  for (let step = 1, isCut = true; isCut; step++) {
    const directory = folderWith({})
    using disk = new PowerDisk(`${directory}/root`, `${directory}/image`)
    const host = unpackHost(0, `${directory}/root`)
    execFileSync('sync', ['--file-system', host.root])
    const upgrade = () => migrateState(host).then(() => commitMigration(host.stateDir))
    isCut = await killAtStep(step, upgrade, () => disk.cutPower())
    if (!isCut) disk.cutPower()
    disk.boot()
    if (isCut) await upgrade()
    for (const name of listApplications(host.stateDir))
      await host.open(name).volumes.identifyDirectories()
    expect(readFiles(host.stateDir), `step ${step}`).toEqual(expected)
  }
})

test('a migration can be undone after it was killed at any step, also if undoing it is killed', {
  tags: 'system',
  timeout: 600_000,
}, async () => {
  const host = unpackHost(0)
  const before = readFiles(host.stateDir)
  let step = 0
  for (let isKilled = true; isKilled;) {
    isKilled = await killAtStep(++step, () => migrateState(host))
    await killAtStep(step, () => undoMigration(host.stateDir))
    await undoMigration(host.stateDir)
    expect(readFiles(host.stateDir), `step ${step}`).toEqual(before)
  }
  expect(step).toBeGreaterThan(20)
})

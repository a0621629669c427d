import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { chownSync, mkdirSync, readdirSync, symlinkSync, utimesSync, writeFileSync } from 'node:fs'
import { dirname } from 'node:path'
import { afterEach, expect, test } from 'vitest'
import { temporaryDirectory } from '../../../../test/support/drivers/site.ts'
import { endAll, endings } from '../../../../test/support/index.ts'
import { readTree } from '../../../../test/support/volume-host.ts'
import { LAYER_GIDS } from '../../../host/supervisor/index.ts'
import { toStoredRelease } from '../../../replicas/applications/index.ts'
import { killApplicationProcesses } from './build.ts'
import { HostFiles } from './host-files.ts'

/** A user ID that no real user has. */
const ID = 65_431
const USER = { name: String(ID), uid: ID, gid: ID, groups: [ID], home: '/' }
const RUNNING = 'a'.repeat(12)
const EARLIER = 'b'.repeat(12)
const GONE = 'c'.repeat(12)

afterEach(endAll)

test("all of a layer's processes are killed, even in new sessions, but other processes with the same user ID are not", {
  tags: 'root',
}, async () => {
  const script =
    'for i in 1 2 3; do setsid sh -c "while :; do sleep 60 & sleep 0.05; done" & done; echo'
  const database = spawn('cat', { uid: ID, gid: ID, cwd: '/' })
  endings.push(async () => void database.kill())
  const ended = once(database, 'exit')
  const child = spawn('/bin/sh', ['-c', script], { uid: ID, gid: LAYER_GIDS.last, cwd: '/' })
  const closed = once(child, 'close') // The output closes only after all of the processes have exited.
  await once(child.stdout, 'data')
  await killApplicationProcesses('no-such-application', USER)
  await closed
  database.stdin.end()
  expect(await ended).toEqual([0, null])
})

/**
 * Creates a host with three releases, of which only `RUNNING` and `EARLIER` are listed in its state
 * file. Each release has a tree and a layer that were last modified in 1970.
 */
function setUp() {
  const files = new HostFiles(temporaryDirectory(), 'shop')
  const { paths } = files
  mkdirSync(paths.releases, { recursive: true })
  for (const id of [RUNNING, EARLIER, GONE]) {
    const layer = paths.layer(`${id}.1`)
    writeFileSync(paths.release(id), JSON.stringify(toStoredRelease(releaseOf(id))))
    mkdirSync(paths.tree(treeOf(id)), { recursive: true })
    mkdirSync(`${layer}/complete`, { recursive: true })
    for (const name of ['files', 'current/home', 'current/tmp'])
      mkdirSync(`${layer}/${name}`, { recursive: true })
    chownSync(layer, 0, LAYER_GIDS.first)
    symlinkSync(layer, paths.layer(id))
    for (const path of [paths.release(id), paths.tree(treeOf(id)), layer]) utimesSync(path, 1, 1)
  }
  const complete = [RUNNING, EARLIER].map(release => ({ number: 1, release, user: 'ann', atMs: 1 }))
  writeFileSync(paths.state, JSON.stringify({ complete, offers: [] }))
  return { files, paths }
}

const treeOf = (id: string) => `app.${id.padEnd(32, '0')}`
const releaseOf = (id: string) => ({
  trees: [treeOf(id)],
  writableLayer: id,
  databases: [],
  settings: { services: {} },
})

test('pruning keeps what a rollback or another deploy needs, and deletes the rest', {
  tags: 'root',
}, async () => {
  const { files, paths } = setUp()
  mkdirSync(paths.tree(treeOf('d')))
  await files.prune()
  const left = (folder: string) => readdirSync(folder).sort()
  expect(left(paths.releases)).toEqual([`${RUNNING}.json`, `${EARLIER}.json`])
  expect(left(paths.trees)).toEqual([RUNNING, EARLIER, 'd'].map(treeOf))
  expect(left(paths.layers)).toEqual([RUNNING, `${RUNNING}.1`, EARLIER, `${EARLIER}.1`])
})

test('pruning keeps an old release in which a scheduled service still runs', {
  tags: 'root',
}, async () => {
  const { files, paths } = setUp()
  const saved = [{ service: 'shop_backup', times: '', settledMs: 0, release: GONE }]
  writeFileSync(`${paths.directory}/../../schedules.json`, JSON.stringify(saved))
  await files.prune()
  expect(readdirSync(paths.trees)).toContain(treeOf(GONE))
})

test('pruning sets aside the files that an old release wrote, even with invalid names, and follows no symlinks', {
  tags: 'root',
}, async () => {
  const { files, paths } = setUp()
  for (const id of [RUNNING, EARLIER, GONE])
    for (const name of [`${id}.txt`, `${id}.log`])
      writeFileSync(`${paths.layer(id)}/files/${name}`, 'x')
  writeFileSync(Buffer.from(`${paths.layer(GONE)}/files/\xff`, 'latin1'), 'x')
  const victim = temporaryDirectory()
  symlinkSync(victim, `${paths.layer(GONE)}/files/~`)
  writeFileSync(`${paths.layer(GONE)}/current/home/ld.so.preload`, 'x')
  await files.prune()
  await files.prune()
  expect(readdirSync(victim)).toEqual([])
  const snapshots = `${paths.directory}/volumes/snapshots`
  const filesOf = (reason: string) =>
    files.data.volumes.snapshots
      .list()
      .flatMap(each =>
        each.reason === reason ? readdirSync(`${snapshots}/${each.id}/files/code`) : [],
      )
  expect(filesOf('set-aside').sort()).toEqual([
    `${EARLIER}.txt`,
    `${GONE}.log`,
    `${GONE}.txt`,
    '~',
    '\uFFFD',
  ])
  expect(filesOf('scratch').sort()).toEqual([`${EARLIER}.log`])
})

test("files that don't stop a deploy are still kept when their release is replaced (V18)", {
  tags: 'root',
}, async () => {
  const { files, paths } = setUp()
  const written = [
    'files/uploads/cache/a.jpg',
    'files/uploads/log/a.jpg',
    'files/uploads/b.tmp',
    'files/orders.log',
    'current/tmp/orders.json',
  ]
  for (const path of written) {
    mkdirSync(dirname(`${paths.layer(EARLIER)}/${path}`), { recursive: true })
    writeFileSync(`${paths.layer(EARLIER)}/${path}`, path)
  }
  await files.prune()
  const kept = Object.values(readTree(`${paths.directory}/volumes/snapshots`))
  expect(kept).toEqual(expect.arrayContaining(written))
})

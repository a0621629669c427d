/**
 * Tests for lost volumes, bind mounts, and the snapshots that are left when a volume's contents are
 * replaced.
 * @module-tag root
 */
import { createReadStream } from 'node:fs'
import { describe, expect, onTestFinished, test } from 'vitest'
import { folderWith } from '../../../../test/support/folder-with.ts'
import {
  buildTar,
  chunksOf,
  readTree,
  shellIn,
  startIdleDocker,
  USER,
  volumesIn,
  writeFiles,
} from '../../../../test/support/volume-host.ts'
import { DATA_DIR } from '../mounts.ts'
import type { Reason } from '../schema.ts'
import { revealPath } from './app-directory.ts'
import { copyFiles } from './confined-files.ts'
import { VolumeGuard } from './guard.ts'
import { Replacement, type Source } from './replacement.ts'
import { makeDirectory } from './snapshots.ts'
import { AppDirectory } from './app-directory.ts'
import { createArchiveSource, createVolumeCopySource, createWrittenFilesSource } from './sources.ts'
import { VolumeLostError } from './application-volumes.ts'

const { signal } = new AbortController()
const DEPLOY = { stop: 1, release: 'r', movedFiles: [] }

async function makeHost() {
  const root = folderWith({})
  writeFiles(`${root}/data`, { page: 'original' })
  const volumes = volumesIn(root, await startIdleDocker())
  await volumes.open(DATA_DIR)
  const replacement = new Replacement(volumes)
  const commit = (volume = DATA_DIR, reason: Reason = 'replaced') =>
    replacement.commit([{ volume, images: [], replaced: { reason, generation: 1 } }], DEPLOY)
  const replace = async (source: Source, reason?: Reason, volume = DATA_DIR) => {
    await replacement.stage(volume, source, signal)
    await commit(volume, reason)
    await replacement.completeOrUndo(true)
  }
  const readSnapshots = () =>
    volumes.snapshots.list().map(each => readTree(revealPath(volumes.snapshots.filesOf(each)))['page'])
  const guard = new VolumeGuard(volumes.docker)
  const serviceWith = (engine: 'files' | 'postgres') => ({
    service: 'db',
    volumes,
    lines: [],
    mounts: [{ volume: DATA_DIR, target: '/data', isReadOnly: false, engine }],
  })
  const start = () => guard.startServiceIfSafe(serviceWith('files'), async () => 'started')
  const runServer = () => guard.recordRunningService(serviceWith('postgres'), undefined, {})
  const sh = shellIn(root)
  return { root, sh, volumes, replacement, commit, replace, readSnapshots, start, runServer }
}

function fromPage(text: string): Source {
  return createArchiveSource({ format: 'tar', chunks: chunksOf(buildTar([{ name: 'page', text }])) })
}

describe.for([
  ['is missing', 'rm -r data'],
  ['was replaced by a new directory', 'rm -r data; mkdir data; echo image >data/page'],
  ['was emptied while a database server was using it', 'rm data/page; mkdir data/empty'],
] as const)('a volume that %s', ([, lose]) => {
  async function loseVolume() {
    const host = await makeHost()
    if (lose.startsWith('rm data/page')) await host.runServer()
    host.sh(lose)
    return host
  }

  test('keeps its service from starting until the operator accepts the loss (V15)', async () => {
    const { volumes, start } = await loseVolume()
    await expect(start()).rejects.toThrow(VolumeLostError)
    await volumes.create(DATA_DIR)
    await expect(start()).rejects.toThrow('muster restore --volume DATA_DIR')
    await volumes.acceptLoss(DATA_DIR, 1)
    expect(await start()).toBe('started')
  })

  test('stays lost if a restore fails or is undone, and works again after a successful restore (V16)', async () => {
    const { root, replacement, commit, replace, start } = await loseVolume()
    const interrupted = () => Promise.reject(new Error('interrupted'))
    await expect(replace(interrupted)).rejects.toThrow('interrupted')
    await expect(start()).rejects.toThrow(VolumeLostError)

    await replacement.stage(DATA_DIR, fromPage('undone'), signal)
    await commit()
    await replacement.completeOrUndo(false)
    await expect(start()).rejects.toThrow(VolumeLostError)

    await replace(fromPage('restored'))
    expect(await start()).toBe('started')
    expect(readTree(`${root}/data`)).toEqual({ page: 'restored' })
  })

  test('cannot be recovered by replacing it with a copy of itself (V15)', async () => {
    const { volumes, replace } = await loseVolume()
    await expect(replace(createVolumeCopySource(volumes))).rejects.toThrow(VolumeLostError)
  })
})

const LAYOUT = { expected: ['shop.db', 'uploads'], names: [], current: undefined }

test('an application may empty its own volume (V15)', async () => {
  const { sh, start } = await makeHost()
  sh('rm data/page')
  expect(await start()).toBe('started')
})

test.for([true, false])(
  'settle(%s) still works if the agent creates an empty DATA_DIR between the two renames',
  async isFinal => {
    const { root, sh, volumes, replacement, commit, start } = await makeHost()
    await replacement.stage(DATA_DIR, fromPage('new'), signal)
    await commit()
    sh('mv data data.muster-staging/files')
    volumes.createDataDir()
    await replacement.completeOrUndo(isFinal)
    expect(await start()).toBe('started')
    expect(readTree(`${root}/data`)).toEqual({ page: isFinal ? 'new' : 'original' })
  },
)

test('earlier contents that a migration could not adopt are never deleted', async () => {
  const { root, replacement } = await makeHost()
  writeFiles(`${root}/data.muster-staging/old`, { page: 'earlier' })
  await expect(replacement.completeOrUndo(false)).rejects.toThrow('an interrupted restore')
  await expect(replacement.stage(DATA_DIR, fromPage('new'), signal)).rejects.toThrow('Move the')
  expect(readTree(`${root}/data.muster-staging/old`)).toEqual({ page: 'earlier' })
})

test('a process that has staged nothing cannot commit the old contents as the new ones', async () => {
  const { volumes, commit } = await makeHost()
  await new Replacement(volumes).stage(DATA_DIR, fromPage('new'), signal)
  await expect(commit()).rejects.toThrow('the connection was lost')
})

test('imported files belong to the user that processes run as, and lose their setuid bit', async () => {
  const { sh, replace } = await makeHost()
  const chunks = chunksOf(buildTar([{ name: 'shell', text: 'x', mode: 0o6755 }]))
  await replace(createArchiveSource({ format: 'tar', chunks }))
  expect(sh('stat -c "%a %U" data data/shell')).toBe(`2700 ${USER}\n755 ${USER}`)
})

test.for([
  ['at the top', ['shop.db', 'other'], { 'shop.db': 'x', other: 'x' }],
  [
    'in a top directory',
    ['site/shop.db', 'site/site/a', 'site/.env'],
    { 'shop.db': 'x', site: 'directory', 'site/a': 'x', '.env': 'x' },
  ],
  [
    'in a top directory from macOS',
    ['._site', 'site/uploads/a'],
    { '._site': 'x', uploads: 'directory', 'uploads/a': 'x' },
  ],
] as const)(
  'an import whose data is %s puts it where the application looks (V38)',
  async ([, names, tree]) => {
    const { root, replace } = await makeHost()
    const chunks = chunksOf(buildTar(names.map(name => ({ name, text: 'x' }))))
    await replace(createArchiveSource({ format: 'tar', chunks }, undefined, LAYOUT))
    expect(readTree(`${root}/data`)).toEqual(tree)
  },
)

test.for([
  [['dump.rdb'], 'dump.rdb'],
  [['one/shop.db', 'two/shop.db'], 'one two'],
] as const)(
  'an import of %j is refused, because the application would start empty (V38)',
  async ([names, found]) => {
    const { root, replace } = await makeHost()
    const before = readTree(`${root}/data`)
    const chunks = chunksOf(buildTar(names.map(name => ({ name, text: 'x' }))))
    const source = createArchiveSource({ format: 'tar', chunks }, undefined, LAYOUT)
    await expect(replace(source)).rejects.toThrow(new RegExp(`looks for: shop.db uploads[^]*${found}`))
    expect(readTree(`${root}/data`)).toEqual(before)
  },
)

test.for([
  [
    'a top directory with the name of the volume is left out',
    'mkdir photos; touch photos/a; tar -c photos',
    ['a'],
  ],
  [
    'a directory that the volume has too is kept',
    'mkdir 2026; touch 2026/a; tar -c 2026',
    ['2026', '2026/a'],
  ],
  [
    "an archive of a directory's contents is taken as it is",
    'mkdir photos; touch photos/a; tar -c .',
    ['photos', 'photos/a'],
  ],
  [
    'the files that macOS adds are dropped',
    String.raw`mkdir photos __MACOSX; touch photos/a photos/.DS_Store photos/._own; printf '\0\5\26\7' | tee photos/._a >._photos; tar -c ._photos photos __MACOSX`,
    ['._own', 'a'],
  ],
  [
    'any other top directory is refused',
    'mkdir backup; touch backup/a; tar -c backup',
    /only contains the directory backup/,
  ],
] as const)('in an import for a container, %s (V38)', async ([, pack, wanted]) => {
  const { root, sh, replace } = await makeHost()
  sh(`mkdir data/2026 source; cd source; { ${pack}; } >../import.tar`)
  const layout = { expected: [], names: ['photos'], current: new AppDirectory(`${root}/data`) }
  const imported = replace(
    createArchiveSource(
      { format: 'tar', chunks: createReadStream(`${root}/import.tar`) },
      undefined,
      layout,
    ),
  )
  if (wanted instanceof RegExp) await expect(imported).rejects.toThrow(wanted)
  else expect(await imported.then(() => Object.keys(readTree(`${root}/data`)).sort())).toEqual(wanted)
})

test("a bind mount's contents can only be replaced while it is empty (V17)", async () => {
  const { root, sh, volumes, replacement, commit, replace } = await makeHost()
  const mounted = `${root}/mounted`
  await replacement.stage(mounted, fromPage('staging'), signal)
  sh('echo -n production >mounted/page')
  await expect(commit(mounted)).rejects.toThrow('bind-mount-has-files')
  await replacement.completeOrUndo(false)
  await expect(replace(fromPage('staging'), 'replaced', mounted)).rejects.toThrow(
    'bind-mount-has-files',
  )
  await expect(volumes.delete(mounted)).rejects.toThrow('never deletes a bind mount')
  expect(readTree(mounted)).toEqual({ page: 'production' })

  sh('rm mounted/page')
  await replace(fromPage('staging'), 'replaced', mounted)
  expect(readTree(mounted)).toEqual({ page: 'staging' })
})

test('nothing is staged next to a bind mount whose parent another user can change (S53)', async () => {
  const { root, sh, replace } = await makeHost()
  sh(`mkdir -p home/mounted; chown ${USER} home`)
  const replaced = replace(fromPage('new'), 'replaced', `${root}/home/mounted`)
  await expect(replaced).rejects.toThrow('unsafe-parent')
})

test('after two restores, the original is still listed, and can be restored (V21)', async () => {
  const { root, volumes, replace, readSnapshots } = await makeHost()
  await replace(fromPage('first'))
  await replace(fromPage('second'))
  expect(readSnapshots()).toEqual(['first', 'original'])
  const { snapshots } = volumes
  for (const original of snapshots.list().slice(-1))
    await replace(({ files }) => copyFiles(snapshots.filesOf(original), files))
  expect(readTree(`${root}/data`)).toEqual({ page: 'original' })
  expect(readSnapshots()).toEqual(['second', 'first', 'original'])
})

test('only the last two snapshots from image changes are kept, and they do not push out other snapshots (V21)', async () => {
  const { replace, readSnapshots } = await makeHost()
  await replace(fromPage('17.1'))
  for (const version of ['17.2', '17.3', '17.4']) await replace(fromPage(version), 'image-change')
  expect(readSnapshots()).toEqual(['17.3', '17.2', 'original'])
})

test('caches and logs are kept for a week, while written data is kept permanently (V18)', async () => {
  const { volumes, readSnapshots } = await makeHost()
  for (const reason of ['scratch', 'set-aside'] as const)
    await volumes.snapshots.create(
      { volume: 'written:processes', generation: 0, sequence: 0, reason },
      async files => writeFiles(revealPath(files), { page: reason }),
    )
  const dayMs = 86_400_000
  await volumes.snapshots.deleteExpired(Date.now() + 6 * dayMs)
  expect(new Set(readSnapshots())).toEqual(new Set(['scratch', 'set-aside']))
  await volumes.snapshots.deleteExpired(Date.now() + 8 * dayMs)
  expect(readSnapshots()).toEqual(['set-aside'])
})

test('a written database does not inherit the write-ahead log of the database that it overwrites', async () => {
  const { root, volumes, replace } = await makeHost()
  writeFiles(`${root}/data`, { 'db/a': 'old', 'db/a-wal': 'old', 'db/b-wal': 'other' })
  const read = () => chunksOf(buildTar([{ name: 'a', text: 'new' }]))
  await replace(createWrittenFilesSource(volumes, [{ into: 'db', read }]))
  expect(readTree(`${root}/data/db`)).toEqual({ a: 'new', 'b-wal': 'other' })
})

test("a container's volume keeps its owner if there are no written files to add", async () => {
  const { root, sh, volumes } = await makeHost()
  sh('mkdir -m 750 mounted staged; chown 70:71 mounted')
  const files = makeDirectory(`${root}/staged/files`)
  const staged = { volume: `${root}/mounted`, files, dump: '', disk: `${root}/staged` }
  await createWrittenFilesSource(volumes, [])(staged, signal)
  expect(sh('stat -c "%u:%g %a" staged/files')).toBe('70:71 750')
})

test("a volume's contents can be replaced on a host where root's umask is 077", async () => {
  const { root, replace } = await makeHost()
  const umask = process.umask(0o077)
  onTestFinished(() => void process.umask(umask))
  await replace(fromPage('new'))
  expect(readTree(`${root}/data`)).toEqual({ page: 'new' })
})

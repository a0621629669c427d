/**
 * Copies a volume with awkward files through real restic and SQLite, and through the archive of a live
 * export.
 * @module-tag system
 */
import { buffer } from 'node:stream/consumers'
import { describe, expect, onTestFinished, test } from 'vitest'
import { PowerDisk } from '../../../../test/harness/power-disk.ts'
import { folderWith } from '../../../../test/support/folder-with.ts'
import { idleFiles, startWriter } from '../../../../test/support/live-files.ts'
import { shellIn, volumesIn } from '../../../../test/support/volume-host.ts'
import { makeDirectory } from '../../../host/volumes/drivers/snapshots.ts'
import {
  AppDirectory,
  type LiveFiles,
  packLiveVolume,
  unpackFiles,
} from '../../../host/volumes/index.ts'
import { Repository } from './repository.ts'
import { restoreFiles } from './restore.ts'
import { takeSnapshot } from './snapshot.ts'

const { signal } = new AbortController()

/**
 * A script that creates the files. Next to each database is another file that the database's name would
 * match if the name were treated as a pattern or trimmed.
 */
const AWKWARD_FILES = String.raw`
  sqlite3 x 'CREATE TABLE rows AS SELECT 1'
  for name in x-shm x-wal x-journal; do echo upload >$name; done
  for name in $'a\tb' $'a\nb' 'a*' '$HOME' 'c ' $'d\r' '[e]' 'f\g' '?' '**' -h $'\xff' é; do cp x "./$name"; done
  for name in a b ab 'a b' $'a\vb' a_b c d e fg $'\xfe'; do echo neighbour >"$name"; done
  { cat x; echo trailer; } >trailing-bytes
  { cat x; head -c 512 /dev/urandom; } >trailing-block
  cp x y; mkdir y-wal; cp x y-wal/inner; ln -s a y-journal
  echo start >sparse; truncate -s 64M sparse; echo end >>sparse
  cp x sparse.db; truncate -s 64M sparse.db
  mkdir -m 700 private; cp x private/app.db; chmod 600 private/app.db; truncate -s 8M private/sparse
  mkdir read-only; cp x read-only/app.db; touch read-only/a read-only.txt; chmod 555 read-only`
const DESCRIBE = String.raw`find . -printf '%p %y %m %U:%G %l\n' | sort
  find . -type f -exec cksum {} + | sort`

type Copy = (root: string, from: AppDirectory, to: AppDirectory, files?: LiveFiles) => Promise<void>

const throughRestic: Copy = async (root, volume, to, files = idleFiles(volume)) => {
  const repository = new Repository(root, 'wiki')
  const volumes = volumesIn(root)
  await repository.writeSettings({ password: 'a'.repeat(32), exclude: [], include: [], sources: {} })
  await repository.create(signal)
  const numbers = { generation: 1, sequence: 1, bytes: 0, atMs: 0, untilMs: 0, storedMs: 0 }
  const snapshot = { volume: 'data', ip: '::1', method: 'files', ...numbers } as const
  const source = { volumes, files, volume, container: undefined, yields: false, copiesChanges: true }
  await repository.add(
    snapshot,
    () => takeSnapshot(repository, repository.location, snapshot, source, signal),
    signal,
  )
  for (const stored of repository.catalog.snapshots)
    await restoreFiles({ repository, volumes }, stored, to, signal)
}

const throughArchive: Copy = async (root, directory, to, files = idleFiles(directory)) => {
  await unpackFiles(packLiveVolume(volumesIn(root), { directory, files, hasRoom: true }, signal), to)
}

const COPIES = [
  ['a snapshot', throughRestic],
  ['a live export', throughArchive],
] as const

describe('awkward files', () => {
  test.for(COPIES)(
    'are restored from %s byte for byte, keeping their owners and sparse regions (V25)',
    async ([, copy]) => {
      const root = folderWith({})
      const sh = shellIn(root)
      sh(`mkdir data; (cd data; ${AWKWARD_FILES}); chown -hR 70:71 data; chmod 2700 data`)
      const before = sh(`cd data; ${DESCRIBE}`)
      await copy(root, new AppDirectory(`${root}/data`), makeDirectory(`${root}/out`))
      expect(sh(`cd out; ${DESCRIBE}`)).toBe(before)
      expect(sh(`cd data; ${DESCRIBE}`)).toBe(before)
      expect(Number.parseInt(sh('du -sm out'), 10)).toBeLessThan(4)
    },
  )
})

/**
 * Programs that write the same number to two places, one after the other, as a database writes to its log and
 * then to its tables. Each comes with a script that prints the numbers. They differ by at most 1 at any moment.
 */
const WRITERS = {
  'writes in place': [
    `files = [open(name, 'wb', 0) for name in 'az']
def step(n):
  for file in files: os.pwrite(file.fileno(), b'%12d ' % n, 0)`,
    'cat a z',
  ],
  'writes through mmap': [
    `for name in 'az': open(name, 'wb').write(b' ' * 4096)
maps = [mmap.mmap(os.open(name, os.O_RDWR), 0) for name in 'az']
def step(n):
  for each in maps: each[:12] = b'%12d' % n`,
    'cat a z',
  ],
  'renames directories': [
    `for name in 'az': os.makedirs(name + '0/inner')
for name in 'az': open(name + '0/inner/file', 'w').write('x')
def step(n):
  for name in 'az': os.rename(f'{name}{n - 1}', f'{name}{n}')`,
    `ls */inner/file | tr -c '0-9' ' '`,
  ],
  'adds files and deletes old ones': [
    `def step(n):
  for name in 'az': open(f'{name}{n}', 'w').write('x')
  for name in 'az' * (n > 1): os.remove(f'{name}{n - 1}')`,
    `ls [az]* | tr -c '0-9' ' '`,
  ],
} as const
const loop = (step: string) =>
  `import itertools, mmap, os, time\n${step}\nfor n in itertools.count(1):\n  step(n); n > 1 or print(); time.sleep(0.001)`

describe.for(COPIES)('%s of files that are being written', ([, copy]) => {
  async function copyWhileWriting(step: string, prepare = ':') {
    const root = folderWith({})
    const sh = shellIn(root)
    // The suite's temporary directory is a tmpfs, which doesn't record a write through mmap.
    const disk = new PowerDisk(`${root}/data`, `${root}/disk`)
    onTestFinished(() => disk[Symbol.dispose]())
    sh(`cd data; head -c 20M /dev/urandom >middle; ${prepare}`)
    const writer = await startWriter(root, `${root}/data`, loop(step))
    const directory = new AppDirectory(`${root}/data`)
    await copy(root, directory, makeDirectory(`${root}/out`), {
      ...idleFiles(directory),
      freeze: writer.freeze,
    })
    expect(sh('cmp data/middle out/middle')).toBe('')
    return { sh, writer }
  }

  test.for(Object.entries(WRITERS))(
    'shows a single moment if the program %s (S77)',
    async ([, [step, print]]) => {
      const { sh, writer } = await copyWhileWriting(step)
      const numbers = sh(`cd out; ${print}`).split(/\s+/).map(Number)
      expect(numbers.length).toBeGreaterThanOrEqual(2)
      expect(Math.max(...numbers) - Math.min(...numbers)).toBeLessThanOrEqual(1)
      expect(writer.isFrozen()).toBe(false)
    },
  )

  test('freezes nothing for new files and a busy SQLite database', async () => {
    const { sh, writer } = await copyWhileWriting(
      `import sqlite3
db = sqlite3.connect('app.db', isolation_level=None, timeout=60)
def step(n):
  db.execute('INSERT INTO rows VALUES (1)'); open(f'upload{n}', 'w').write('x'); time.sleep(0.01)`,
      `sqlite3 app.db 'PRAGMA journal_mode=WAL; CREATE TABLE rows (a)'`,
    )
    expect(writer.freezes).toEqual([])
    expect(sh(`sqlite3 out/app.db 'PRAGMA integrity_check'; cat out/upload1`)).toBe('ok\nx')
  })

  test('keeps owners, modes and awkward names, and files that changed their type', async () => {
    const root = folderWith({})
    const sh = shellIn(root)
    sh(
      `mkdir -p data/dir/sub data/kept; cd data; echo old | tee dir/sub/a file kept/a gone >log; chown -R 70:71 .; chmod 500 kept`,
    )
    const writer = await startWriter(
      root,
      `${root}/data`,
      loop(`def step(n): open('log', 'a').write('x')`),
    )
    const directory = new AppDirectory(`${root}/data`)
    let frozen = ''
    const change = `cd data; rm -r dir file gone; ln -s file dir; mkdir file; echo new >>kept/a; (cd file; ${AWKWARD_FILES}); chown -hR 70:71 .; ${DESCRIBE}`
    const freeze: LiveFiles['freeze'] = work =>
      writer.freeze(limited => ((frozen = sh(change)), work(limited)))
    await copy(root, directory, makeDirectory(`${root}/out`), { ...idleFiles(directory), freeze })
    expect(sh(`cd out; ${DESCRIBE}`)).toBe(frozen)
    expect(Number.parseInt(sh('du -sm out'), 10)).toBeLessThan(4)
  })
})

test('an export without room for a copy fails if files change, instead of being inconsistent', async () => {
  const root = folderWith({ 'data/a': '' })
  await startWriter(root, `${root}/data`, loop(WRITERS['writes in place'][0]))
  const directory = new AppDirectory(`${root}/data`)
  const chunks = packLiveVolume(
    volumesIn(root),
    { directory, files: idleFiles(directory), hasRoom: false },
    signal,
  )
  await expect(buffer(chunks)).rejects.toThrow('changed during the export')
})

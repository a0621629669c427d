/**
 * Copies a volume with awkward files through real restic and SQLite, and through the archive of a live
 * export.
 * @module-tag system
 */
import { describe, expect, test } from 'vitest'
import { folderWith } from '../../../../test/support/folder-with.ts'
import { shellIn, volumesIn } from '../../../../test/support/volume-host.ts'
import { makeDirectory } from '../../../host/volumes/drivers/snapshots.ts'
import { AppDirectory, packLiveFiles, unpackFiles } from '../../../host/volumes/index.ts'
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

type Copy = (root: string, from: AppDirectory, to: AppDirectory) => Promise<void>

const throughRestic: Copy = async (root, directory, to) => {
  const repository = new Repository(root, 'wiki')
  const volumes = volumesIn(root)
  await repository.writeSettings({ password: 'a'.repeat(32), exclude: [], include: [], sources: {} })
  const numbers = { generation: 1, sequence: 1, bytes: 0, atMs: 0, untilMs: 0, storedMs: 0 }
  const snapshot = { volume: 'data', ip: '::1', method: 'files', ...numbers } as const
  await takeSnapshot(
    repository,
    snapshot,
    { volumes, directory, container: undefined, yields: false },
    signal,
  )
  await restoreFiles({ repository, volumes }, { id: 'latest' }, to, signal)
}

const throughArchive: Copy = async (root, from, to) => {
  await using copies = await volumesIn(root).snapshots.createTemporaryDirectory()
  await unpackFiles(packLiveFiles(from, copies.directory, signal), to)
}

describe('awkward files', () => {
  test.for([
    ['a snapshot', throughRestic],
    ['a live export', throughArchive],
  ] as const)(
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

/** Restores every snapshot that each released format really took, from the host and from the bucket. */
import { execFileSync } from 'node:child_process'
import { chmodSync, chownSync, mkdirSync, readFileSync, statSync } from 'node:fs'
import { buffer } from 'node:stream/consumers'
import { describe, expect, onTestFinished, test } from 'vitest'
import { folderWith } from '../../../test/support/folder-with.ts'
import { FIXTURE_FORMATS, readRows, unpackHost } from '../../../test/support/format-fixture.ts'
import { FORMAT } from '../../base/tools/index.ts'
import { AppDirectory } from '../../host/volumes/index.ts'
import { buildSnapshotOptions } from '../backups/drivers/restic.ts'
import { readDump, restoreFiles } from '../backups/index.ts'
import type { Snapshot } from '../backups/schema.ts'
import { migrateState } from './drivers/migrate.ts'
import { assertReadableSnapshot } from './snapshots.ts'

const signal = new AbortController().signal
const SLOW = { tags: 'system', timeout: 600_000 }
const POSTGRES = '/usr/lib/postgresql/15/bin'
const NOBODY = 65_534

/** Starts an empty PostgreSQL server on a Unix socket. Returns a function that runs `psql` on it. */
function startPostgres() {
  const directory = folderWith({})
  chownSync(directory, NOBODY, NOBODY)
  const options = { uid: NOBODY, gid: NOBODY, cwd: directory, encoding: 'utf8' } as const
  const control = (...args: string[]) =>
    execFileSync(`${POSTGRES}/pg_ctl`, ['-D', 'data', '-l', 'log', ...args], options)
  execFileSync(
    `${POSTGRES}/initdb`,
    ['-D', 'data', '-U', 'postgres', '--no-sync', '-A', 'trust'],
    options,
  )
  control('-o', `-k ${directory} -h '' -F`, 'start')
  onTestFinished(() => void control('-m', 'immediate', 'stop'))
  return (input: string | Buffer) =>
    execFileSync(`${POSTGRES}/psql`, ['-h', directory, '-U', 'postgres', '-XAtq'], {
      ...options,
      input,
      stdio: 'pipe',
    })
}

describe.each(FIXTURE_FORMATS)('format %i', format => {
  test('every snapshot of files and SQLite restores with its rows (V34)', SLOW, async () => {
    const host = unpackHost(format)
    await migrateState(host)
    const snapshots = host.manifest.resticSnapshots.filter(
      ({ tags }) => !tags.includes('method=postgres'),
    )
    expect(snapshots.filter(({ rows }) => 'db/orders.db' in rows).length).toBeGreaterThan(3)
    for (const { application, id, location, rows } of snapshots) {
      const files = `${host.root}/restored-${id}`
      mkdirSync(files)
      const offsite = location === 'offsite' ? host.offsite : undefined
      await restoreFiles(host.open(application), { id, offsite }, new AppDirectory(files), signal)
      expect(readRows(files), id).toEqual(rows)
      // SQLite must be able to create its log next to the database.
      if ('db/orders.db' in rows)
        expect(statSync(`${files}/db`).uid).toBe(host.manifest.users['muster-wiki']?.uid)
    }
  })

  test('every dump loads into PostgreSQL with its rows', SLOW, async () => {
    const host = unpackHost(format)
    const psql = startPostgres()
    const dumps = host.manifest.resticSnapshots.filter(({ tags }) => tags.includes('method=postgres'))
    expect(dumps.filter(({ rows }) => 'dump.sql' in rows).length).toBeGreaterThan(1)
    for (const { application, id, rows } of dumps) {
      psql('DROP TABLE IF EXISTS orders')
      psql(await buffer(readDump(host.open(application).repository.location, id, signal)))
      const numbers = psql('SELECT number FROM orders ORDER BY number').match(/\d+/g) ?? []
      expect(numbers.map(Number), id).toEqual(rows['dump.sql'] ?? [])
    }
  })

  test("the manual's commands restore the latest snapshot without Muster (V34)", SLOW, () => {
    const { root, offsite, manifest } = unpackHost(format)
    chmodSync(root, 0o755)
    const guide = readFileSync(`${import.meta.dirname}/../../../docs/guides/backups.md`, 'utf8')
    const [, commands = ''] = /^export RESTIC_REPOSITORY=.*\n([^`]+)/m.exec(guide) ?? []
    const env = {
      ...process.env,
      RESTIC_REPOSITORY: offsite.repository,
      RESTIC_PASSWORD: offsite.password,
      RESTIC_CACHE_DIR: `${root}/cache`,
    }
    execFileSync('sh', ['-ec', commands], { cwd: root, env, stdio: 'pipe' })
    expect(readRows(`${root}/restored/files`)).toEqual(
      manifest.resticSnapshots.findLast(({ location }) => location === 'offsite')?.rows,
    )
  })
})

test('a new snapshot records its format, and one of a newer format is refused', () => {
  const snapshot = { volume: 'data', atMs: 0 } as Snapshot
  expect(buildSnapshotOptions('shop', snapshot)).toContain(`--tag=format=${FORMAT.number}`)
  expect(() => assertReadableSnapshot({ format: FORMAT.number + 1 })).toThrow('Upgrade Muster')
  expect(() => assertReadableSnapshot({})).not.toThrow()
})

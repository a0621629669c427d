/**
 * The tasks of one host, with real restic and SQLite.
 * @module-tag system
 */
import { execFileSync, spawn } from 'node:child_process'
import { rmSync } from 'node:fs'
import { expect, onTestFinished, test, vi } from 'vitest'
import { eventually } from '../../../../test/harness/wait.ts'
import { folderWith } from '../../../../test/support/folder-with.ts'
import { run, silentLog, systemClock } from '../../../base/tools/index.ts'
import { namesIn, Repository } from './repository.ts'
import { restoreSnapshot } from './restic.ts'
import { TaskRun } from './task-run.ts'
import { Tasks } from './tasks.ts'

const { signal } = new AbortController()

async function host() {
  const stateDir = folderWith({ 'apps/wiki/data/page': 'first' })
  const cwd = `${stateDir}/apps/wiki`
  const repository = new Repository(stateDir, 'wiki')
  const settings = { password: 'a'.repeat(32), exclude: [], include: [], sources: {} }
  await repository.writeSettings(settings)
  const volumes = [{ name: 'DATA_DIR', host: 'a', ip: '::1', generation: 1, users: [] }]
  const deps = {
    clock: systemClock,
    log: silentLog,
    stateDir,
    dockerSocket: '',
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
  /** @returns its problem */
  const runTask = async (name = 'snapshot of DATA_DIR') => {
    for (const task of tasks.filter(each => each.name === name))
      await new TaskRun(repository, [repository], systemClock, signal).run(task)
    return repository.catalog.runs[name]?.problem
  }
  const restore = () =>
    restoreSnapshot(
      repository.location,
      repository.catalog.snapshots[0]?.id ?? '',
      sh('mkdir out; realpath out'),
      signal,
    )
  return { stateDir, cwd, repository, sh, runTask, restore }
}

test('an unchanged volume keeps its snapshot, an old one frees its room, and a lost catalog loses none', async () => {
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

test("a backup works whatever root's .bashrc does", async () => {
  vi.stubEnv('HOME', folderWith({ '.bashrc': 'exit 1' }))
  onTestFinished(() => void vi.unstubAllEnvs())
  const { runTask } = await host()
  expect(await runTask()).toBeUndefined()
})

test('the check finds a damaged file', async () => {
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
  'a busy database with %s is whole in its snapshot',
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
    expect(namesIn(`${cwd}/out/files`)).toContain('aé$b.db')
  },
)

test('an endless line of a hacked program does not end this process', async () => {
  await expect(run(['sh', '-c', 'head -c 600M /dev/zero >&2; exit 1'])).rejects.toThrow('sh has failed')
})

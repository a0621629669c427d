/**
 * Kills a real process after each step of replacing a volume's contents, and then recovers as the next
 * deploy would.
 * @module-tag root
 */
import { execFile } from 'node:child_process'
import { mkdirSync, mkdtempSync, readdirSync, rmSync, symlinkSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { promisify } from 'node:util'
import { build } from 'rolldown'
import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import type { Job } from '../../../../test/support/drivers/replace-volumes.ts'
import {
  readTree,
  shellIn,
  startIdleDocker,
  type Tree,
  volumesIn,
  writeFiles,
} from '../../../../test/support/volume-host.ts'
import { findInstallDirectory } from '../../../base/tools/index.ts'
import { idleFiles } from '../../../../test/support/live-files.ts'
import { Repository } from '../../../replicas/backups/drivers/repository.ts'
import { takeSnapshot } from '../../../replicas/backups/drivers/snapshot.ts'
import { DATA_DIR } from '../mounts.ts'
import { AppDirectory, revealPath } from './app-directory.ts'
import { copyFiles } from './confined-files.ts'
import { Replacement } from './replacement.ts'

interface Scenario extends Pick<Job, 'source' | 'isFinal'> {
  /** If set, an empty bind mount is replaced in the same commit, as a second volume. */
  readonly dockerSocket?: string
}

/**
 * The photo is larger than the records that `tar` reads, so that half an archive leaves a partial file.
 */
const PHOTO = 'photo'.repeat(10_000)
const OLD = { page: 'old', 'uploads/old.jpg': PHOTO }
const NEW = { page: 'new', 'uploads/new.jpg': PHOTO }
const WRITTEN = { 'written.jpg': 'written' }
const MERGED = { ...OLD, 'uploads/written.jpg': 'written' }
const SOURCES = [
  'a snapshot',
  'another host',
  'an archive',
  'a copy for a new image',
  'written files',
] as const

let fixtures: string

beforeAll(async () => {
  fixtures = mkdtempSync(`${tmpdir()}/muster-volumes-`)
  writeFiles(`${fixtures}/new`, NEW)
  writeFiles(`${fixtures}/written`, WRITTEN)
  shellIn(fixtures)('tar -cf new.tar -C new .')
  await volumesIn(fixtures).snapshots.create(
    { volume: DATA_DIR, generation: 1, sequence: 1, reason: 'replaced' },
    files => copyFiles(new AppDirectory(`${fixtures}/new`), files),
  )
  // A bundle starts ten times faster than the source code. The bundle finds Muster's scripts through
  // these symlinks.
  for (const name of ['bin', 'packaging'])
    symlinkSync(`${findInstallDirectory()}/${name}`, `${fixtures}/${name}`)
  await build({
    input: `${findInstallDirectory()}/test/support/drivers/replace-volumes.ts`,
    platform: 'node',
    transform: { target: 'node26' },
    output: { file: `${fixtures}/replace.mjs` },
  })
})

afterAll(() => rmSync(fixtures, { recursive: true }))

describe('after a kill at any step, a volume has either all of its old contents or all of its new contents', () => {
  test.for(SOURCES)('from %s', source => killAfterEachStep({ source, isFinal: true }))

  test('while a commit is being undone', () =>
    killAfterEachStep({ source: 'a snapshot', isFinal: false }, /^settle/))

  test('with two volumes, both are old or both are new', async () => {
    const dockerSocket = await startIdleDocker()
    await killAfterEachStep({ source: 'a snapshot', isFinal: true, dockerSocket }, /^(commit|settle)/)
  })

  test('from a restic snapshot', { tags: ['system'] }, async () => {
    const repository = new Repository(fixtures, 'wiki')
    await repository.writeSettings({ password: 'a'.repeat(32), exclude: [], include: [], sources: {} })
    const numbers = { generation: 1, sequence: 1, bytes: 0, atMs: 0, untilMs: 0, storedMs: 0 }
    const directory = new AppDirectory(`${fixtures}/new`)
    await repository.create(undefined)
    await takeSnapshot(
      repository,
      repository.location,
      { volume: DATA_DIR, ip: '::1', method: 'files', ...numbers },
      {
        volumes: volumesIn(fixtures),
        files: idleFiles(directory),
        volume: directory,
        container: undefined,
        yields: false,
        copiesChanges: true,
      },
      new AbortController().signal,
    )
    await killAfterEachStep({ source: 'a restic snapshot', isFinal: true })
  })
})

/**
 * Runs the scenario once for each step, killing the process after that step, and checks the recovery.
 * @param only selects the steps by their description, such as `commit: rename PATH`
 */
async function killAfterEachStep(scenario: Scenario, only = /./): Promise<void> {
  const { steps } = await killAndRecover(scenario, 0, scenario.isFinal)
  const chosen = [...steps.entries()].filter(([, step]) => only.test(step))
  expect(chosen.length).toBeGreaterThan(3)
  const work = async () => {
    for (let next; (next = chosen.shift());) {
      const { wasPending } = await killAndRecover(scenario, next[0] + 1, false)
      if (wasPending) await killAndRecover(scenario, next[0] + 1, true)
    }
  }
  await Promise.all([work(), work()])
}

/**
 * Kills the replacement after step number `killAfter` (0 for no kill), then recovers and checks the
 * volumes.
 * @param isFinal whether the recovery completes or undoes the commit. It only matters while a commit is
 *   pending.
 */
async function killAndRecover(scenario: Scenario, killAfter: number, isFinal: boolean) {
  const { source, dockerSocket = '' } = scenario
  const directory = mkdtempSync(`${fixtures}/host-`)
  const names = dockerSocket ? [DATA_DIR, `${directory}/mounted`] : [DATA_DIR]
  writeFiles(`${directory}/data`, OLD)
  if (dockerSocket) mkdirSync(`${directory}/mounted`)
  const volumes = volumesIn(directory, dockerSocket)
  for (const name of names) await volumes.open(name)
  const readAll = () => names.map(name => readTree(volumes.resolveMountSource(name)))
  const before = readAll()
  const after = names.map(() => withDirectory(source === 'written files' ? MERGED : NEW))

  const job = { ...scenario, directory, fixtures, dockerSocket, volumes: names, killAfter }
  const steps = await runJob(job)
  const where = `killed after step ${killAfter}, ${steps.at(-1)}, and settled with ${isFinal}`

  const wasPending = volumes.readRecords().commit !== undefined
  for (const name of names)
    if (wasPending) await expect(volumes.open(name), where).rejects.toThrow('was interrupted')
    else await volumes.open(name)
  const wasSettled = steps.some(step => /^settle: rename .*records\.json/.test(step))
  const isNew = wasPending ? isFinal : wasSettled && scenario.isFinal
  if (!wasPending) expect(readAll(), where).toEqual(isNew ? after : before)

  await new Replacement(volumes).completeOrUndo(isFinal)
  for (const name of names) await volumes.open(name)
  expect(readAll(), where).toEqual(isNew ? after : before)
  expect(readdirSync(directory).join(), where).not.toContain('staging')
  const { snapshots } = volumes
  const kept = snapshots.list().map(each => readTree(revealPath(snapshots.filesOf(each))))
  expect(kept, where).toEqual(isNew ? [before[0]] : [])
  return { steps, wasPending }
}

/** Runs the replacement in a separate process, and returns the steps that the process completed. */
async function runJob(job: Job): Promise<string[]> {
  const running = promisify(execFile)(process.execPath, [
    `${fixtures}/replace.mjs`,
    JSON.stringify(job),
  ])
  const { stdout, stderr } = await running.catch(failure => failure)
  const { exitCode, signalCode } = running.child
  expect(signalCode ?? exitCode, stderr).toBe(job.killAfter > 0 ? 'SIGKILL' : 0)
  return stdout.trim().split('\n')
}

function withDirectory(files: Tree): Tree {
  return { ...files, uploads: 'directory' }
}

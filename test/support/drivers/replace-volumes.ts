/**
 * A program that replaces volumes as a deploy does, and kills itself with SIGKILL after a given step. A
 * step is an operation that changes the disk, and the program prints one line for each. Its only
 * argument is a `Job` as JSON.
 */
import childProcess from 'node:child_process'
import fs from 'node:fs'
import { syncBuiltinESMExports } from 'node:module'
import { setTimeout as pause } from 'node:timers/promises'
import {
  AppDirectory,
  copyFiles,
  createArchiveSource,
  createVolumeCopySource,
  createWrittenFilesSource,
  packFiles,
  Replacement,
  runConfined,
  type Source,
  Volumes,
} from '../../../src/host/volumes/index.ts'
import { Repository } from '../../../src/replicas/backups/drivers/repository.ts'
import { restoreFiles } from '../../../src/replicas/backups/drivers/restore.ts'

export interface Job {
  readonly directory: string
  /**
   * A directory that contains the directories `new` and `written`, the archive `new.tar`, and the state
   * of a host with snapshots.
   */
  readonly fixtures: string
  readonly dockerSocket: string
  readonly volumes: readonly string[]
  readonly source: keyof typeof sources
  readonly isFinal: boolean
  /** The step after which the program kills itself, counting from 1. With 0, it runs to completion. */
  readonly killAfter: number
}

const job: Job = JSON.parse(process.argv[2] ?? '')
const { directory, fixtures, dockerSocket } = job
const { signal } = new AbortController()
const user = 'nobody'
const volumes = new Volumes({ application: 'wiki', directory, user, dockerSocket })
let phase = 'stage'
let count = 0

const sources = {
  'a snapshot': ({ files }) => {
    const { snapshots } = new Volumes({ application: 'wiki', directory: fixtures, user, dockerSocket })
    const [snapshot] = snapshots.list()
    if (snapshot === undefined) throw new Error('the fixtures have no snapshot')
    return copyFiles(snapshots.filesOf(snapshot), files, signal)
  },
  'a restic snapshot': ({ files }) => {
    const stores = { repository: new Repository(fixtures, 'wiki'), volumes }
    return restoreFiles(stores, { id: 'latest' }, files, signal)
  },
  'another host': staged => {
    const chunks = packFiles(new AppDirectory(`${fixtures}/new`))
    return createArchiveSource({ format: 'tar', chunks })(staged, signal)
  },
  'an archive': staged =>
    createArchiveSource({ format: 'tar', chunks: readInHalves(`${staged.disk}/files`) })(
      staged,
      signal,
    ),
  'a copy for a new image': async staged => {
    await createVolumeCopySource(volumes)(staged, signal)
    const upgrade = 'cd /files; printf new >page; mv uploads/old.jpg uploads/new.jpg'
    await runConfined(['sh', '-ec', upgrade], { write: { '/files': staged.files } })
  },
  'written files': createWrittenFilesSource(volumes, [
    { into: 'uploads', read: () => packFiles(new AppDirectory(`${fixtures}/written`)) },
  ]),
} satisfies Record<string, Source>

countSteps()
const replacement = new Replacement(volumes)
for (const volume of job.volumes) await replacement.stage(volume, sources[job.source], signal)
phase = 'commit'
const replaced = { reason: 'replaced', generation: 1 } as const
const changes = job.volumes.map(volume => ({ volume, images: [], replaced }))
await replacement.commit(changes, { stop: 1, release: 'r', movedFiles: [] })
phase = 'settle'
await replacement.completeOrUndo(job.isFinal)

function finishStep(what: string): void {
  fs.writeSync(1, `${phase}: ${what}\n`)
  if (++count === job.killAfter) process.kill(process.pid, 'SIGKILL')
}

function countSteps(): void {
  const names = ['rename', 'mkdir', 'unlink', 'rmdir', 'rm', 'symlink', 'chmod', 'chown'] as const
  for (const name of names) {
    const original = fs[`${name}Sync`] as (...args: unknown[]) => unknown
    const promised = fs.promises[name] as (...args: unknown[]) => Promise<unknown>
    const counted = (path: string, ...others: unknown[]) => {
      const changesNothing = name === 'mkdir' && fs.existsSync(path)
      const result = original(path, ...others)
      if (!changesNothing) finishStep(`${name} ${path}`)
      return result
    }
    Object.assign(fs, { [`${name}Sync`]: counted })
    Object.assign(fs.promises, {
      [name]: (path: string, ...others: unknown[]) =>
        promised(path, ...others).finally(() => finishStep(`${name} ${path}`)),
    })
  }
  const { spawn } = childProcess
  Object.assign(childProcess, {
    spawn: (program: string, args: string[], options: object) => {
      const child = spawn(program, args, options)
      // A confined program can change only the directories that follow `rw`.
      const writable = args.filter((_, index) => args[index - 1] === 'rw')
      if (writable.length > 0) child.on('exit', () => finishStep(`program in ${writable.join(' ')}`))
      return child
    },
  })
  syncBuiltinESMExports()
}

async function* readInHalves(staged: string): AsyncGenerator<Buffer> {
  const archive = fs.readFileSync(`${fixtures}/new.tar`)
  yield archive.subarray(0, archive.length / 2)
  while (fs.readdirSync(staged).length === 0) await pause(2)
  finishStep('half of the archive')
  yield archive.subarray(archive.length / 2)
}

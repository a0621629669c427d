/** Makes a consistent snapshot of one volume, while its services write. */
import { spawn } from 'node:child_process'
import { createHash } from 'node:crypto'
import { PassThrough, Readable } from 'node:stream'
import { BASH, deferred, run, scriptCommand } from '../../../base/tools/index.ts'
import { isDump } from '../rules.ts'
import type { Snapshot } from '../schema.ts'
import type { Repository } from './repository.ts'
import { IN_BACKGROUND, optionsFor, RESTIC, UNSHARED } from './restic.ts'

export interface Container {
  readonly socket: string
  readonly id: string
}

interface Source {
  readonly folder: string
  /** The database server. Only the method `files` needs none. */
  readonly container: Container
  /** True ends a dump as soon as it blocks a query. */
  readonly yields: boolean
}

/** restic would save the beginning of a failed dump, so it is killed before its input ends. */
const DUMP = '{ "${@:1:$0}" || kill -KILL 0; } | "${@:$0+1}"'
/** The container goes on when the input ends, so also if the agent is killed. */
const PAUSE = `trap '' PIPE; docker --host "$0" pause "$1"; paused=$?; [ $paused != 0 ] || timeout 30 cat; status=$?
  docker --host "$0" unpause "$1" >/dev/null && exit $((paused + status))`
/** These change although the data does not. */
const RESTLESS = [
  '(',
  '-name',
  '*-shm',
  '-o',
  '-name',
  '*-wal',
  '-empty',
  '-o',
  '-name',
  'pg_stat_tmp',
  ')',
  '-prune',
  '-o',
]
const SQLITE_PAGE_MIN = 512

/** Returns the command that runs `postgres.sh` or `mysql.sh` in a container. */
export function inDatabase(
  { socket, id }: Container,
  method: 'postgres' | 'mysql',
  ...args: string[]
): string[] {
  return [
    'docker',
    `--host=unix://${socket}`,
    'exec',
    '--interactive',
    id,
    ...scriptCommand(`${method}.sh`, ...args),
  ]
}

/** Returns the room that a volume's files take, and a digest that changes with any write. */
export async function scanVolume(folder: string, nowMs: number, signal: AbortSignal) {
  // A second write in the same tick of the kernel's clock would not show.
  const recent = ['-newerct', `@${nowMs / 1_000 - 1}`, '-printf', `0 ${nowMs}\\0`]
  const tests = [
    ...RESTLESS,
    '-type',
    'd',
    '-printf',
    '0 %P\\0',
    '-o',
    '-printf',
    '%k %s %C@ %P\\0',
    ...recent,
  ]
  const hash = createHash('sha256')
  let kib = 0
  for await (const lines of find(folder, tests, signal))
    for (const line of lines) {
      hash.update(line)
      kib += Number.parseInt(line, 10)
    }
  return { digest: hash.digest('hex'), bytes: kib * 1_024 }
}

/** @throws ProgramError, or the reason of the signal. The catalog then has no new snapshot */
export async function takeSnapshot(
  repository: Repository,
  snapshot: Omit<Snapshot, 'id'>,
  { folder, container, yields }: Source,
  signal: AbortSignal,
): Promise<void> {
  const { method } = snapshot
  const backUp = [...RESTIC, 'backup', ...optionsFor(repository.application, snapshot)]
  const copyFiles = async (...priority: string[]) => {
    const input = Readable.from(databasesIn(folder, signal))
    const failed = new AbortController()
    input.on('error', failure => failed.abort(failure))
    const script = scriptCommand(
      'back-up-files.sh',
      folder,
      repository.paths.work,
      ...priority,
      ...backUp,
    )
    await repository
      .run([...UNSHARED, ...script], { input, signal: AbortSignal.any([signal, failed.signal]) })
      .finally(() => input.destroy())
  }
  if (isDump(method)) {
    const dump = [...IN_BACKGROUND, ...inDatabase(container, method, 'dump', yields ? 'yield' : '')]
    const store = [...IN_BACKGROUND, ...backUp, '--stdin', '--stdin-filename=dump.sql']
    const command = [
      ...UNSHARED,
      ...BASH,
      '-o',
      'pipefail',
      '-c',
      DUMP,
      String(dump.length),
      ...dump,
      ...store,
    ]
    await repository.add(snapshot, () => repository.run(command, { signal }))
  } else if (method === 'files') await repository.add(snapshot, () => copyFiles(...IN_BACKGROUND))
  else {
    await copyFiles(...IN_BACKGROUND) // the second pass reads only the files that have changed since
    await repository.add(snapshot, () => whilePaused(container, copyFiles))
  }
}

async function whilePaused({ socket, id }: Container, work: () => Promise<void>): Promise<void> {
  const [input, paused] = [new PassThrough(), deferred<void>()]
  const ended = run(['sh', '-c', PAUSE, `unix://${socket}`, id], {
    input,
    onLine: () => paused.resolve(),
    failure: 'the database cannot pause, or the copy has taken more than 30 s',
  })
  try {
    await Promise.race([paused.promise, ended])
    await work()
  } finally {
    input.end()
    await ended
  }
}

/** Lists the files whose size fits SQLite, for `back-up-files.sh`. */
async function* databasesIn(folder: string, signal: AbortSignal): AsyncGenerator<Buffer> {
  for await (const lines of find(folder, ['-type', 'f', '!', '-empty', '-printf', '%s %P\\0'], signal))
    for (const line of lines)
      if (Number.parseInt(line, 10) % SQLITE_PAGE_MIN === 0)
        yield Buffer.from(`${line.slice(line.indexOf(' ') + 1)}\0`, 'latin1')
}

/** `find` follows no link, also if one appears meanwhile. A file's name can have any bytes, so the lines are Latin-1. */
async function* find(
  folder: string,
  tests: readonly string[],
  signal: AbortSignal,
): AsyncGenerator<string[]> {
  const args = ['find', '-H', folder, '-xdev', '-ignore_readdir_race', ...tests]
  const child = spawn('nice', args, { stdio: ['ignore', 'pipe', 'ignore'], signal })
  const status = new Promise(resolve => child.once('close', resolve).on('error', resolve))
  using _ = { [Symbol.dispose]: () => child.kill() }
  let rest = ''
  for await (const chunk of child.stdout.setEncoding('latin1')) {
    const lines = (rest + chunk).split('\0')
    rest = lines.pop() ?? ''
    yield lines
  }
  // The status is 1 if a folder has vanished meanwhile.
  if ((await status) !== 0 && (await status) !== 1)
    throw signal.reason ?? new Error(`cannot list the files in ${folder}`)
}

/** Runs external programs for deploys and backups. These programs can run for hours. */
import { spawn, type SpawnOptions } from 'node:child_process'
import { once } from 'node:events'
import { createInterface } from 'node:readline'
import { type Readable, Transform, type Writable } from 'node:stream'
import { hasCode, MusterError } from '../errors.ts'

const LAST_LINES_MAX = 20
const LINE_BYTES_MAX = 2 ** 16
/**
 * The limit on captured output, which is needed because a remote host or an application could write
 * endlessly.
 */
const OUTPUT_BYTES_MAX = 256 * 2 ** 20

/** A program exited with an error. */
export class ProgramError extends MusterError {
  readonly code = 'PROGRAM_FAILED'
  readonly status: number | null

  /**
   * Creates an error whose message is `what`, followed by `lastLines`, the last lines of the program's
   * output.
   */
  constructor(what: string, status: number | null, lastLines: readonly string[]) {
    super([what, ...lastLines.map(line => `  ${line}`)].join('\n'))
    this.status = status
  }
}

export interface RunOptions extends Pick<SpawnOptions, 'cwd' | 'env'> {
  /**
   * The program's standard input. After a string is written, the input is closed, unless `keepsInput`
   * is true.
   */
  readonly input?: string | Readable
  readonly keepsInput?: boolean
  /** Called with each line of stderr and, unless `output` is given, of stdout. */
  readonly onLine?: ((line: string) => unknown) | undefined
  /** Aborting this signal kills the program's whole process group. */
  readonly signal?: AbortSignal | undefined
  /** The signal with which the program is killed on abort. Default: SIGTERM. */
  readonly killSignal?: NodeJS.Signals
  /** A stream that receives the program's standard output. It stays open after the program exits. */
  readonly output?: Writable
  /**
   * Called when the program exits. Use it to kill leftover child processes, which could otherwise keep
   * the output open.
   */
  readonly onExit?: () => unknown
  /** The beginning of the error message if the program fails. Default: `PROGRAM failed:`. */
  readonly failure?: string
}

/**
 * Runs a program in a new session, so that Ctrl-C only reaches this process and not the program.
 * @returns the program's standard output, or an empty string if `onLine` or `output` is given
 * @throws ProgramError, or the abort reason of `signal`
 */
export async function run(
  [program = '', ...args]: readonly string[],
  options: RunOptions = {},
): Promise<string> {
  const { input = '', output, onLine, signal, killSignal = 'SIGTERM', cwd, env } = options
  signal?.throwIfAborted()
  const child = spawn(program, args, { cwd, env, detached: true })
  const kill = () => {
    if (child.pid !== undefined) killGroup(child.pid, killSignal)
    // Nobody may be reading `output` any more, so discard the rest.
    if (output !== undefined) child.stdout.destroy()
  }
  signal?.addEventListener('abort', kill)
  child.stdin.on('error', () => undefined) // if the program didn't read its input, its exit status says why
  if (typeof input !== 'string') input.pipe(child.stdin)
  else if (options.keepsInput === true) child.stdin.write(input)
  else child.stdin.end(input)
  const lastLines: string[] = []
  const chunks: Buffer[] = []
  let bytes = 0
  if (output !== undefined) child.stdout.pipe(output, { end: false })
  else if (onLine === undefined)
    child.stdout.on('data', (chunk: Buffer) =>
      (bytes += chunk.length) > OUTPUT_BYTES_MAX ? child.stdout.destroy() : chunks.push(chunk),
    )
  const readsStdout = onLine !== undefined && output === undefined
  const readers = (readsStdout ? [child.stdout, child.stderr] : [child.stderr]).map(stream =>
    createInterface({ input: stream.pipe(createLineLimiter()) }).on('line', line => {
      onLine?.(line)
      if (line.trim() !== '' && lastLines.push(line) > LAST_LINES_MAX) lastLines.shift()
    }),
  )
  try {
    await Promise.all([
      ...[child, ...readers].map(each => once(each, 'close')),
      once(child, 'exit').then(options.onExit),
    ])
    const status = child.exitCode
    signal?.throwIfAborted()
    if (bytes > OUTPUT_BYTES_MAX) throw new ProgramError('the output is too long', status, [])
    if (status !== 0) throw new ProgramError(options.failure ?? `${program} failed:`, status, lastLines)
    return Buffer.concat(chunks).toString()
  } catch (failure) {
    if (child.pid === undefined && hasCode(failure, 'ENOENT'))
      throw new ProgramError(`${program} is not installed`, null, [])
    throw failure
  } finally {
    signal?.removeEventListener('abort', kill)
  }
}

/**
 * Runs a program, and returns true if it exits with status 0. Returns false if it fails or is not
 * installed.
 */
export function commandSucceeds(command: readonly string[]): Promise<boolean> {
  return run(command).then(
    () => true,
    (failure: unknown) => {
      if (failure instanceof ProgramError) return false
      throw failure
    },
  )
}

/**
 * Returns a stream that drops the middle of an overlong line, which `readline` would otherwise buffer
 * until it throws.
 */
function createLineLimiter(): Transform {
  let bytes = 0
  return new Transform({
    transform(chunk: Buffer, _encoding, done) {
      bytes = chunk.includes('\n') || chunk.includes('\r') ? 0 : bytes + chunk.length
      done(null, bytes > LINE_BYTES_MAX ? undefined : chunk)
    },
  })
}

function killGroup(pid: number, signal: NodeJS.Signals): void {
  try {
    process.kill(-pid, signal)
  } catch {
    // The group has already exited.
  }
}

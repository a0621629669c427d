/** Runs the programs of a deploy and of a backup, which can take hours. */
import { spawn, type SpawnOptions } from 'node:child_process'
import { once } from 'node:events'
import { createInterface } from 'node:readline'
import { type Readable, Transform, type Writable } from 'node:stream'
import { hasCode, MusterError } from '../errors.ts'

const LAST_LINES_MAX = 20
const LINE_BYTES_MAX = 2 ** 16
/** A host or an application can write without end. */
const OUTPUT_BYTES_MAX = 256 * 2 ** 20

/** A program has ended with an error. */
export class ProgramError extends MusterError {
  readonly code = 'PROGRAM_FAILED'
  readonly status: number | null

  /** @param lastLines the end of its output. The message has them */
  constructor(what: string, status: number | null, lastLines: readonly string[]) {
    super([what, ...lastLines.map(line => `  ${line}`)].join('\n'))
    this.status = status
  }
}

export interface RunOptions extends Pick<SpawnOptions, 'cwd' | 'env'> {
  /** Its standard input. A text is written, and the input stays open if `keepsInput` is true. */
  readonly input?: string | Readable
  readonly keepsInput?: boolean
  /** Gets each line of both outputs. */
  readonly onLine?: ((line: string) => unknown) | undefined
  /** Ends the program, with all that it has started. */
  readonly signal?: AbortSignal | undefined
  /** Default: SIGTERM. */
  readonly killSignal?: NodeJS.Signals
  /** Gets its standard output, but is not ended. */
  readonly output?: Writable
  /** Runs when the program has ended. A process that it has left can keep the output open until this ends it. */
  readonly onExit?: () => unknown
  /** The beginning of the error's message. Default: `PROGRAM has failed`. */
  readonly failure?: string
}

/**
 * Runs a program in a session of its own, so that Ctrl-C reaches only this process.
 * @returns its standard output, unless `onLine` is given
 * @throws ProgramError, or the reason of `signal`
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
    if (output !== undefined) child.stdout.destroy() // nobody may read the rest
  }
  signal?.addEventListener('abort', kill)
  child.stdin.on('error', () => undefined) // the status tells why the program has not read it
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
  const readers = (onLine === undefined ? [child.stderr] : [child.stdout, child.stderr]).map(stream =>
    createInterface({ input: stream.pipe(lineLimiter()) }).on('line', line => {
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

/** Runs a program as a question. @returns false if it fails, or is not installed */
export function succeeds(command: readonly string[]): Promise<boolean> {
  return run(command).then(
    () => true,
    (failure: unknown) => {
      if (failure instanceof ProgramError) return false
      throw failure
    },
  )
}

/** Drops the middle of an endless line, which `readline` would keep until it throws. */
function lineLimiter(): Transform {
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
    // it has just ended
  }
}

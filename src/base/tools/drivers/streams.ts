/** Connects `run` to async iterables, so that a failure on either side reaches the other. */
import { PassThrough, Readable, type Writable } from 'node:stream'

/**
 * Yields a program's standard output, and then throws if the program failed. Leaving the loop early stops the program.
 * @param start runs the program with these options of `run`
 */
export async function* streamOutput(
  start: (options: { output: Writable; signal: AbortSignal }) => Promise<unknown>,
  signal?: AbortSignal,
): AsyncGenerator<Buffer> {
  const output = new PassThrough()
  const stop = new AbortController()
  const signals = signal ? [signal, stop.signal] : [stop.signal]
  const exited = start({ output, signal: AbortSignal.any(signals) }).finally(() => output.end())
  const settled = exited.catch(() => undefined)
  try {
    yield* output
    await exited
  } finally {
    stop.abort()
    await settled
  }
}

/**
 * Feeds a program's standard input. If `chunks` throws, the program is stopped before it sees the end of its input.
 * @param start runs the program with these options of `run`
 * @throws the error of `chunks` or of the program
 */
export async function streamInput<T>(
  chunks: AsyncIterable<Buffer> | Iterable<Buffer>,
  start: (options: { input: Readable; signal: AbortSignal }) => Promise<T>,
  signal?: AbortSignal,
): Promise<T> {
  const failed = new AbortController()
  const input = Readable.from(chunks, { objectMode: false }).on('error', error => failed.abort(error))
  const signals = signal ? [signal, failed.signal] : [failed.signal]
  try {
    return await start({ input, signal: AbortSignal.any(signals) })
  } finally {
    input.destroy()
  }
}

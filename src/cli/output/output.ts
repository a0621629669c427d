import { UsageError } from '../../base/tools/index.ts'
import { EXIT } from './exit.ts'

export interface OutputOptions {
  /** The value of `-o`. */
  readonly output?: Format
  /** The value of `-format`, Serf's name for the same option. */
  readonly format?: Format
}

export type Format = 'text' | 'json'

export function formatOf({ output, format }: OutputOptions): Format {
  return output ?? format ?? 'text'
}

/** @throws UsageError unless the text is `text` or `json` */
export function parseFormat(text: string): Format {
  if (text === 'text' || text === 'json') return text
  throw new UsageError(`-o: "${text}" is not a format; use text or json`)
}

/** Prints a result to standard output. */
export function print(text: string): void {
  exitOnOutputError()
  process.stdout.write(`${text}\n`)
}

/** Makes the command end when standard output fails, for example because the disk is full. */
export function exitOnOutputError(): void {
  if (process.stdout.listenerCount('error') > 0) return // an earlier call has added the listener
  process.stdout.on('error', (failure: NodeJS.ErrnoException) => {
    // EPIPE: the reader has ended, for example `head`.
    if (failure.code === 'EPIPE') process.exit(BROKEN_PIPE)
    console.error(`muster: the output could not be written: ${failure.message}`)
    process.exit(EXIT.failed)
  })
}

/** The exit status of a program that SIGPIPE has ended: 128 plus the number of the signal. */
const BROKEN_PIPE = 141

/** Prints data as JSON. `compact` gives one line, for output with many records. */
export function printJson(value: unknown, style: 'indented' | 'compact' = 'indented'): void {
  print(style === 'compact' ? JSON.stringify(value) : JSON.stringify(value, undefined, 2))
}

/** Prints a message for people to standard error. */
export function printMessage(text: string): void {
  process.stderr.write(`${text}\n`)
}

/** Prints `data` with `-o json`, and otherwise `sentence` on standard error. */
export function report(options: OutputOptions, sentence: string, data: object): void {
  if (formatOf(options) === 'json') printJson(data)
  else printMessage(sentence)
}

/** True on a terminal with colours, unless NO_COLOR is set (https://no-color.org). */
export function usesColour(): boolean {
  return process.stdout.isTTY === true && !process.env['NO_COLOR'] && process.env['TERM'] !== 'dumb'
}

/**
 * Returns a signal that Ctrl-C or SIGTERM aborts. A second Ctrl-C ends the process at once.
 */
export function interruptSignal(): AbortSignal {
  const controller = new AbortController()
  const abort = () => controller.abort()
  process.once('SIGINT', abort).once('SIGTERM', abort)
  return controller.signal
}

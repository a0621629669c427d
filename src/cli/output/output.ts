import { hideSecrets, UsageError } from '../../base/tools/index.ts'
import { codeOf, errorText, EXIT } from './exit.ts'

export interface OutputOptions {
  /** The value of `-o`. */
  readonly output?: Format
  /** The value of `-format`, Serf's name for the same option. */
  readonly format?: Format
}

export const FORMATS = ['text', 'json'] as const
export type Format = (typeof FORMATS)[number]

export function resolveOutputFormat({ output, format }: OutputOptions): Format {
  return output ?? format ?? 'text'
}

/**
 * Parses the value of `-o`.
 * @throws UsageError unless the value is `text` or `json`
 */
export function parseFormat(text: string): Format {
  if (text === 'text' || text === 'json') return text
  throw new UsageError(`-o: "${text}" is not a format; use text or json`)
}

let hasPrinted = false

/** Prints an error as JSON, unless the command has printed its own result. */
export function printJsonError(thrown: unknown): void {
  if (hasPrinted) return
  printJson({ error: { code: codeOf(thrown) || 'FAILED', message: hideSecrets(errorText(thrown)) } })
}

/** Prints a result to standard output. */
export function print(text: string): void {
  hasPrinted = true
  exitOnOutputError()
  process.stdout.write(`${text}\n`)
}

/** Makes the process exit if writing to standard output fails, for example because the disk is full. */
export function exitOnOutputError(): void {
  if (process.stdout.listenerCount('error') > 0) return // an earlier call already added the listener
  process.stdout.on('error', (failure: NodeJS.ErrnoException) => {
    // EPIPE means that the reading program, such as `head`, has exited.
    if (failure.code === 'EPIPE') process.exit(BROKEN_PIPE)
    console.error(`muster: the output could not be written: ${failure.message}`)
    process.exit(EXIT.failed)
  })
}

/** The exit code of a program that was killed by SIGPIPE: 128 plus the signal's number. */
const BROKEN_PIPE = 141

/**
 * Prints a value as JSON. The `compact` style prints a single line, which suits output with many
 * records.
 */
export function printJson(value: unknown, style: 'indented' | 'compact' = 'indented'): void {
  print(style === 'compact' ? JSON.stringify(value) : JSON.stringify(value, undefined, 2))
}

/** Prints a human-readable message to standard error. */
export function printMessage(text: string): void {
  process.stderr.write(`${text}\n`)
}

/**
 * Prints `data` as JSON if the user passed `-o json`, and otherwise prints `sentence` to standard
 * error.
 */
export function printMessageOrJson(options: OutputOptions, sentence: string, data: object): void {
  if (resolveOutputFormat(options) === 'json') printJson(data)
  else printMessage(sentence)
}

/**
 * Returns true if standard output is a terminal that supports color, unless `NO_COLOR` is set
 * (https://no-color.org).
 */
export function usesColor(): boolean {
  return process.stdout.isTTY === true && !process.env['NO_COLOR'] && process.env['TERM'] !== 'dumb'
}

/**
 * Returns a signal that aborts on Ctrl-C or SIGTERM. A second Ctrl-C terminates the process
 * immediately.
 */
export function createInterruptSignal(): AbortSignal {
  const controller = new AbortController()
  const abort = () => controller.abort()
  process.once('SIGINT', abort).once('SIGTERM', abort)
  return controller.signal
}

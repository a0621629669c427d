import type { AgentConfig, ConfigInput } from '../../config/index.ts'
import type { Clock } from '../../base/tools/index.ts'
import { invalidTagIn, tagsFrom } from '../options/tag-options.ts'
import { type Flags, type FlagSpec, parseFlags } from './go-flags.ts'
import { quote, trimSpace } from './go-text.ts'
import { HELP, type SerfCommandName } from './texts.ts'

/** The parts of the process that Serf's commands use. */
export interface Console {
  readonly out: (text: string | Uint8Array) => void
  readonly err: (text: string) => void
  readonly env: Readonly<Record<string, string | undefined>>
  readonly clock: Clock
  /** The next Ctrl-C aborts the returned `AbortSignal`, and does not end the process. */
  readonly interruptSignal: () => AbortSignal
  /** Runs an agent until it is stopped. @returns the exit status */
  readonly runAgent: (input: ConfigInput, output: AgentOutput) => Promise<number>
}

/** The stream that gets the lines of the agent's log. */
export interface LogOutput {
  write(line: string): unknown
  on(event: 'error', listener: () => void): unknown
}

/** Makes Muster's agent print what `serf agent` prints. */
export interface AgentOutput {
  readonly log: LogOutput
  /** Called when the agent has started, instead of logging `the agent is up`. */
  readonly onRunning: (config: AgentConfig) => void
}

/** A command of Serf. Gets the arguments after its name, and returns the exit status. */
export type SerfCommand = (args: readonly string[], console: Console) => Promise<number>

/** Prints a line on standard output. */
export function printLine(console: Console, line: string): void {
  console.out(`${line}\n`)
}

/** Prints an error on standard output, as Serf does. @returns 1, the exit status */
export function printError(console: Console, line: string): 1 {
  printLine(console, line)
  return 1
}

/** Prints an error and the help of the command on standard output. @returns 1, the exit status */
export function printErrorAndHelp(console: Console, name: SerfCommandName, error: string): 1 {
  console.out(`${error}\n\n${HELP[name]}`)
  return 1
}

/**
 * Parses the options. For `-h` or an invalid option, prints the help on standard output and
 * returns undefined. For an invalid option, first prints the error on standard error.
 */
export function parseOptions<S extends FlagSpec>(
  console: Console,
  name: SerfCommandName,
  spec: S,
  args: readonly string[],
): { flags: Flags<S & typeof RPC_FLAGS>; rest: readonly string[] } | undefined {
  const parsed = parseFlags({ ...spec, ...RPC_FLAGS }, args)
  if ('flags' in parsed) return parsed
  if (parsed.failure !== undefined) console.err(`${parsed.failure}\n`)
  console.out(HELP[name])
  return undefined
}

const RPC_FLAGS = { 'rpc-addr': 'text', 'rpc-auth': 'text' } as const

/** Parses `key=value` arguments. If one is invalid, prints an error and returns undefined. */
export function parseTags(
  console: Console,
  texts: readonly string[],
): Record<string, string> | undefined {
  const invalid = invalidTagIn(texts)
  if (invalid === undefined) return tagsFrom(texts)
  printLine(console, `Error: Invalid tag: '${invalid}'`)
  return undefined
}

/**
 * Prints an agent's response. Like Serf, checks `format` only when the agent has answered.
 * @returns the exit status
 */
export function printFormatted(
  console: Console,
  format: string,
  formatters: { readonly json: () => string; readonly text: () => string },
): number {
  if (format !== 'json' && format !== 'text')
    return printError(console, `Encoding error: Invalid output format ${quote(format)}`)
  printLine(console, format === 'json' ? formatters.json() : trimSpace(formatters.text()))
  return 0
}

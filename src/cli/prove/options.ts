import { parseDuration, UsageError } from '../../base/tools/index.ts'
import { type RequestKind, KINDS } from '../../load/index.ts'
import { type Format, resolveOutputFormat, type OutputOptions } from '../output/output.ts'
import { toChoice } from '../options/to-choice.ts'
import { toInteger } from '../options/to-integer.ts'

export const SCENARIOS = ['churn', 'reload', 'crash', 'agent', 'haproxy', 'drain'] as const
export type ScenarioName = (typeof SCENARIOS)[number]

/** The options that `muster prove --url` and `muster prove SCENARIO` have in common. */
interface LoadOptions {
  /** The number of requests per second for each kind of request. */
  readonly rate: number
  readonly kinds: readonly RequestKind[]
  readonly timeoutMs: number
  readonly socketLifeMs: number
  readonly output: Format
}

/** The options of `muster prove --url URL`, which sends requests to the user's own site. */
export interface RunOptions extends LoadOptions {
  readonly url: string
  readonly socketPath: string
  readonly serverHeader: string
  readonly echo: boolean
  readonly insecure: boolean
  /** The files and URLs that list which requests the servers executed. */
  readonly ledgers: readonly string[]
  /** How long to keep sending requests after the user's command exits. */
  readonly tailMs: number
  /**
   * The command to run while requests are sent. If it is undefined, requests are simply sent for
   * `durationMs`.
   */
  readonly command: readonly string[] | undefined
  readonly durationMs: number
}

/** The options of `muster prove SCENARIO`, which starts its own sandbox. */
export interface ScenarioOptions extends LoadOptions {
  readonly scenario: ScenarioName
  readonly durationMs: number
  /**
   * Whether HAProxy uses the built-in template (`slots`) or a template file. If undefined, the
   * scenario's default is used.
   */
  readonly template: 'slots' | 'file' | undefined
  /** The random seed. If undefined, a new seed is chosen. */
  readonly seed: number | undefined
}

/** The parsed command line of `muster prove`, which has one variant for each of the command's modes. */
export type ProveCommand =
  /** A notification from the user's command to the `muster prove` process that started it. */
  | { readonly kind: 'tell'; readonly words: readonly string[] }
  | ({ readonly kind: 'run' } & RunOptions)
  | ({ readonly kind: 'scenario' } & ScenarioOptions)

/**
 * The notifications that the user's command can send to `muster prove`, for example by running
 * `muster prove mark NAME`.
 */
export const NOTIFICATIONS = ['mark', 'kill-begins', 'kill-ends'] as const
export const SOCKET_VARIABLE = 'PROVE_SOCKET'
export const RATE_MAX = 5000
const SEED_MAX = 2 ** 32 - 1

type TextOption =
  | 'url'
  | 'rate'
  | 'kinds'
  | 'duration'
  | 'timeout'
  | 'wsPath'
  | 'wsLife'
  | 'serverHeader'
  | 'tail'
  | 'seed'
  | 'template'

/** The options as the user typed them, before validation. */
export interface TypedOptions extends OutputOptions, Partial<Record<TextOption, string>> {
  readonly ledger?: readonly string[]
  readonly echo?: boolean
  readonly insecure?: boolean
}

/**
 * Validates the command line of `muster prove`, and fills in the defaults for the selected mode.
 * @param command the arguments after `--`, or undefined if there is no `--`
 * @throws UsageError if an argument or option is invalid
 */
export function parseProveCommand(
  typed: TypedOptions,
  args: readonly string[],
  command: readonly string[] | undefined,
): ProveCommand {
  const [first, ...more] = args
  if (NOTIFICATIONS.some(word => word === first))
    return parseNotificationSubcommand([...args, ...(command ?? [])])
  if (more.length > 0)
    throw new UsageError(`unexpected ${more.join(' ')}; write the command after --${SEE_HELP}`)
  return first === undefined
    ? parseRunOptions(typed, command)
    : parseScenarioOptions(first, typed, command)
}

const SEE_HELP = '; see muster prove --help'

function parseNotificationSubcommand(words: readonly string[]): ProveCommand {
  if (words[0] === 'mark' && words[1] === undefined)
    throw new UsageError(`mark: the act needs a name${SEE_HELP}`)
  return { kind: 'tell', words }
}

function parseRunOptions(typed: TypedOptions, command: readonly string[] | undefined): ProveCommand {
  const { url, duration } = typed
  if (url === undefined || !/^https?:$/.test(parseProtocol(url)))
    throw new UsageError(
      `--url: ${url === undefined ? 'is missing' : `"${url}" is not http:// or https://`}${SEE_HELP}`,
    )
  assertOptionsUnset({ seed: typed.seed, template: typed.template }, 'is only for scenarios')
  if (command !== undefined && command.length === 0)
    throw new UsageError(`the command after -- is missing${SEE_HELP}`)
  if (command !== undefined && duration !== undefined)
    throw new UsageError('--duration cannot be combined with a COMMAND')
  const kinds = parseKinds(typed.kinds ?? 'close,keep-alive')
  return {
    kind: 'run',
    url,
    command,
    ...parseLoadOptions(typed, 50, kinds),
    durationMs: parseDurationOption('duration', duration ?? '60s', 1000),
    tailMs: parseDurationOption('tail', typed.tail ?? '2s', 0),
    socketPath: typed.wsPath ?? '/ws',
    serverHeader: (typed.serverHeader ?? 'x-backend-name').toLowerCase(),
    echo: typed.echo === true,
    insecure: typed.insecure === true,
    ledgers: typed.ledger ?? [],
  }
}

function parseScenarioOptions(
  name: string,
  typed: TypedOptions,
  command: readonly string[] | undefined,
): ProveCommand {
  const scenario = SCENARIOS.find(known => known === name)
  if (scenario === undefined)
    throw new UsageError(`"${name}" is not one of ${SCENARIOS.join(', ')}${SEE_HELP}`)
  assertNoSiteOptions(name, typed, command)
  return {
    kind: 'scenario',
    scenario,
    ...parseLoadOptions(typed, 25, parseKinds(typed.kinds ?? KINDS.join(','))),
    durationMs: parseDurationOption('duration', typed.duration ?? '60s', 10_000),
    template: parseTemplateOption(typed.template, scenario),
    seed: toInteger('seed', typed.seed, 0, SEED_MAX),
  }
}

function assertNoSiteOptions(
  scenario: string,
  typed: TypedOptions,
  command: readonly string[] | undefined,
): void {
  if (command !== undefined)
    throw new UsageError(`the scenario ${scenario} does not accept a COMMAND${SEE_HELP}`)
  const { url, wsPath, serverHeader, echo, insecure, ledger, tail } = typed
  assertOptionsUnset(
    { url, 'ws-path': wsPath, 'server-header': serverHeader, echo, insecure, ledger, tail },
    `only applies to tests of your own site, not to ${scenario}`,
  )
}

/**
 * Throws a `UsageError` if any of the options is set.
 * @param options the options' values, by flag name
 */
function assertOptionsUnset(options: Readonly<Record<string, unknown>>, why: string): void {
  const flag = Object.keys(options).find(name => options[name] !== undefined)
  if (flag !== undefined) throw new UsageError(`--${flag} ${why}${SEE_HELP}`)
}

function parseTemplateOption(
  text: string | undefined,
  scenario: ScenarioName,
): 'slots' | 'file' | undefined {
  if (text === undefined) return undefined
  const template = toChoice('--template', text, ['slots', 'file'])
  if (template === 'slots' && scenario === 'reload')
    throw new UsageError('--template: the reload scenario only works with the template "file"')
  return template
}

function parseLoadOptions(
  typed: TypedOptions,
  defaultRate: number,
  kinds: readonly RequestKind[],
): LoadOptions {
  return {
    rate: toInteger('rate', typed.rate, 1, RATE_MAX) ?? defaultRate,
    kinds,
    timeoutMs: parseDurationOption('timeout', typed.timeout ?? '15s', 100),
    socketLifeMs: parseDurationOption('ws-life', typed.wsLife ?? '10s', 100),
    output: resolveOutputFormat(typed),
  }
}

function parseProtocol(url: string): string {
  return URL.canParse(url) ? new URL(url).protocol : ''
}

function parseKinds(text: string): RequestKind[] {
  const words = text.split(',').map(word => toChoice('--kinds', word, KINDS))
  return KINDS.filter(kind => words.includes(kind))
}

function parseDurationOption(flag: string, text: string, minMs: number): number {
  const ms = parseDuration(text)
  if (ms !== undefined && ms >= minMs) return ms
  throw new UsageError(`--${flag}: "${text}" is not a duration of at least ${minMs} ms, such as 10s`)
}

import { parseArgs } from 'node:util'
import { messageOf, parseDuration } from '../../src/base/index.ts'
import { type Kind, KINDS } from '../load/index.ts'
import { type Format, parseFormat } from '../../src/cli/output/output.ts'
import { UsageError } from '../../src/cli/output/usage-error.ts'
import { toInteger } from '../../src/cli/options/to-integer.ts'

export const SCENARIOS = ['churn', 'reload', 'crash', 'agent', 'haproxy', 'drain'] as const
export type ScenarioName = (typeof SCENARIOS)[number]

/** Options of both forms. */
interface LoadOptions {
  /** Requests per second of each kind. */
  readonly rate: number
  readonly kinds: readonly Kind[]
  readonly timeoutMs: number
  readonly socketLifeMs: number
  readonly output: Format
}

/** Options of `muster prove --url URL`, which sends requests to a site of the user. */
export interface RunOptions extends LoadOptions {
  readonly url: string
  readonly socketPath: string
  readonly serverHeader: string
  readonly echo: boolean
  readonly insecure: boolean
  /** Files and URLs. */
  readonly ledgers: readonly string[]
  /** How long to send requests after COMMAND. */
  readonly tailMs: number
  /** Undefined: only send requests for `durationMs`. */
  readonly command: readonly string[] | undefined
  readonly durationMs: number
}

/** Options of `muster prove SCENARIO`, which starts a tier of its own. */
export interface ScenarioOptions extends LoadOptions {
  readonly scenario: ScenarioName
  readonly durationMs: number
  /** HAProxy's template: a built-in one, or a file. Undefined: the template of the scenario. */
  readonly template: 'slots' | 'file' | undefined
  /** Undefined: a random seed. */
  readonly seed: number | undefined
}

export type ProveCommand =
  | { readonly kind: 'help' }
  /** A message from COMMAND to the `muster prove` that runs it. */
  | { readonly kind: 'tell'; readonly words: readonly string[] }
  | ({ readonly kind: 'run' } & RunOptions)
  | ({ readonly kind: 'scenario' } & ScenarioOptions)

/** The words that COMMAND can send, which are also arguments of `muster prove`. */
export const WORDS = ['mark', 'kill-begins', 'kill-ends'] as const
export const SOCKET_VARIABLE = 'PROVE_SOCKET'
const RATE_MAX = 5000
const SEED_MAX = 2 ** 32 - 1

export const HELP = `Sends requests while something else runs, and counts lost, doubled and unknown requests.

usage: muster prove --url URL [options] -- COMMAND …   send requests to a site while COMMAND runs
       muster prove --url URL --duration 60s           only send requests
       muster prove SCENARIO [options]                 start a tier on this machine, and disturb it:
                                                       ${SCENARIOS.join(', ')}
       muster prove mark NAME                          in COMMAND: start a new act, a row of the table
       muster prove kill-begins [SERVER]               in COMMAND: call it before you kill or freeze SERVER
       muster prove kill-ends [SERVER]                 in COMMAND: call it when SERVER is gone, or runs again

Requests are sent at a fixed rate, whether earlier ones are answered or not. There are five kinds: close (a new connection
for each request), keep-alive, post (with an id, as ?id= and x-request-id), browser (a POST that is sent again if its connection
closes without an answer, as browsers do), and websocket (messages that are echoed).

  lost      a request without a good answer
  doubled   a POST that ran twice, according to the servers' ledgers, or a message with two echoes
  unknown   a request in flight at a kill or freeze that must not be repeated: a POST, or a WebSocket message to that server

  --url URL            the site, http or https; a status from 200 to 399 is a good answer
  --rate N             requests per second of each kind, 1 to ${RATE_MAX}; default 50, scenarios 300
  --kinds LIST         kinds to send: ${KINDS.join(',')}; default close,keep-alive, scenarios all
  --duration T         how long to send requests without COMMAND, or to run a scenario; default 60s
  --timeout T          a request without an answer in this time is lost; default 15s
  --ledger FILE|URL    ids that servers have executed: a file, or http://SERVER/.muster/ledger (library muster/ledger);
                       repeatable; without it, POSTs that ran twice are not found
  --ws-path PATH       path for WebSockets; default /ws
  --ws-life T          maximum life of a WebSocket; default 10s
  --server-header H    response header with the server's name; default x-backend-name
  --echo               a good answer must contain the request's id
  --insecure           accept any certificate
  --tail T             how long to send requests after COMMAND; default 2s
  --seed N             scenarios: repeat the acts of a run with this seed
  --template NAME      scenarios: HAProxy's template: slots (built in), or file (a file as users have it)
  -o, --output FORMAT  text or json; with json, the output of COMMAND goes to standard error

COMMAND can also use the unix socket in ${SOCKET_VARIABLE}: each line, such as "mark NAME", is answered with "ok" or an error.

Exit status: 0 if COMMAND succeeded, no request was lost or doubled, and all unknown ones were in flight at a kill or freeze;
1 otherwise; 2 wrong usage; 130 interrupted, with the results so far. More: docs/proving.md

examples: muster prove --url http://10.0.0.1/ --kinds close,keep-alive,post --ledger /srv/executed -- ./deploy.sh
          muster prove churn --duration 10m --rate 300 --seed 7`

/** @param args with two dashes. @throws UsageError */
export function readProve(args: readonly string[]): ProveCommand {
  const separator = args.indexOf('--')
  const own = separator < 0 ? args : args.slice(0, separator)
  if ((WORDS as readonly string[]).includes(own[0] ?? '')) return tellOf(own)
  const { values, positionals } = parsed(own)
  if (values.help === true || args.length === 0) return { kind: 'help' }
  const [scenario, ...more] = positionals
  if (more.length > 0)
    throw new UsageError(`unexpected ${more.join(' ')}; write the command after --${SEE}`)
  const command = separator < 0 ? undefined : args.slice(separator + 1)
  return scenario === undefined ? runOf(values, command) : scenarioOf(scenario, values, command)
}

const SEE = '; see muster prove --help'
type Values = ReturnType<typeof parsed>['values']

function tellOf(words: readonly string[]): ProveCommand {
  if (words[0] === 'mark' && words[1] === undefined)
    throw new UsageError(`mark: the act needs a name${SEE}`)
  return { kind: 'tell', words }
}

function runOf(values: Values, command: readonly string[] | undefined): ProveCommand {
  const { url, duration } = values
  if (url === undefined || !/^https?:$/.test(protocolOf(url)))
    throw new UsageError(
      `--url: ${url === undefined ? 'is missing' : `"${url}" is not http:// or https://`}${SEE}`,
    )
  for (const flag of ['seed', 'template'] as const)
    if (values[flag] !== undefined) throw new UsageError(`--${flag} is only for scenarios${SEE}`)
  if (command !== undefined && command.length === 0)
    throw new UsageError(`the command after -- is missing${SEE}`)
  if (command !== undefined && duration !== undefined)
    throw new UsageError('--duration is only for use without COMMAND')
  const kinds = kindsOf(values.kinds ?? 'close,keep-alive')
  return {
    kind: 'run',
    url,
    command,
    ...shared(values, 50, kinds),
    durationMs: durationOf('duration', duration ?? '60s', 1000),
    tailMs: durationOf('tail', values.tail ?? '2s', 0),
    socketPath: values['ws-path'] ?? '/ws',
    serverHeader: (values['server-header'] ?? 'x-backend-name').toLowerCase(),
    echo: values.echo === true,
    insecure: values.insecure === true,
    ledgers: values.ledger ?? [],
  }
}

function scenarioOf(
  name: string,
  values: Values,
  command: readonly string[] | undefined,
): ProveCommand {
  const scenario = SCENARIOS.find(one => one === name)
  if (scenario === undefined) throw new UsageError(`"${name}" is none of ${SCENARIOS.join(', ')}${SEE}`)
  if (command !== undefined) throw new UsageError(`the scenario ${name} takes no COMMAND${SEE}`)
  for (const flag of SITE_FLAGS) {
    if (values[flag] !== undefined)
      throw new UsageError(`--${flag} is only for your own site, not for ${name}${SEE}`)
  }
  return {
    kind: 'scenario',
    scenario,
    ...shared(values, 300, kindsOf(values.kinds ?? KINDS.join(','))),
    durationMs: durationOf('duration', values.duration ?? '60s', 10_000),
    template: templateOf(values.template, scenario),
    seed: toInteger('seed', values.seed, 0, SEED_MAX),
  }
}

function templateOf(text: string | undefined, scenario: ScenarioName): 'slots' | 'file' | undefined {
  if (text === undefined) return undefined
  if (text !== 'slots' && text !== 'file')
    throw new UsageError(`--template: "${text}" is none of slots, file`)
  if (text === 'slots' && scenario === 'reload')
    throw new UsageError('--template: reload works only with file')
  return text
}

const SITE_FLAGS = ['url', 'ws-path', 'server-header', 'echo', 'insecure', 'ledger', 'tail'] as const

function shared(values: Values, rate: number, kinds: readonly Kind[]): LoadOptions {
  return {
    rate: toInteger('rate', values.rate, 1, RATE_MAX) ?? rate,
    kinds,
    timeoutMs: durationOf('timeout', values.timeout ?? '15s', 100),
    socketLifeMs: durationOf('ws-life', values['ws-life'] ?? '10s', 100),
    output: parseFormat(values.output ?? 'text'),
  }
}

const text = { type: 'string' } as const
const flag = { type: 'boolean' } as const
/** The options in the form that `parseArgs` takes. */
export const PROVE_OPTIONS = {
  ...{
    rate: text,
    kinds: text,
    duration: text,
    timeout: text,
    'ws-life': text,
    tail: text,
    seed: text,
    template: text,
  },
  ...{ url: text, 'ws-path': text, 'server-header': text, echo: flag, insecure: flag },
  ledger: { type: 'string', multiple: true },
  output: { type: 'string', short: 'o' },
  help: { type: 'boolean', short: 'h' },
} as const

function parsed(args: readonly string[]) {
  try {
    return parseArgs({ args: [...args], allowPositionals: true, options: PROVE_OPTIONS })
  } catch (cause) {
    throw new UsageError(`${messageOf(cause)}${SEE}`, { cause })
  }
}

function protocolOf(url: string): string {
  return URL.canParse(url) ? new URL(url).protocol : ''
}

function kindsOf(text: string): Kind[] {
  const words = text.split(',')
  const wrong = words.find(word => !(KINDS as readonly string[]).includes(word))
  if (wrong !== undefined) throw new UsageError(`--kinds: "${wrong}" is none of ${KINDS.join(', ')}`)
  return KINDS.filter(kind => words.includes(kind))
}

function durationOf(flag: string, text: string, minMs: number): number {
  const ms = parseDuration(text)
  if (ms !== undefined && ms >= minMs) return ms
  throw new UsageError(`--${flag}: "${text}" is not a duration such as 10s, at least ${minMs} ms`)
}

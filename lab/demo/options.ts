import { parseArgs } from 'node:util'
import { messageOf } from '../../src/base/index.ts'
import { type Format, parseFormat } from '../../src/cli/output/output.ts'
import { UsageError } from '../../src/cli/output/usage-error.ts'
import { toInteger } from '../../src/cli/options/to-integer.ts'

const ENGINES = ['muster', 'serf'] as const
const TEMPLATES = ['slots', 'named', 'classic'] as const

export interface DemoOptions {
  /** Performs all acts, prints a table and sets the exit code. Needs no terminal. */
  readonly check: boolean
  readonly template: (typeof TEMPLATES)[number]
  /** `muster`: the agents gossip. `serf`: a real Serf agent beside each agent does. */
  readonly engine: (typeof ENGINES)[number]
  /** Length of the check. Each of its seven acts needs about five seconds. */
  readonly seconds: number
  readonly ratePerSecond: number
  /** The format of the check's table. */
  readonly output: Format
  readonly help: boolean
}

export const DEMO_HELP = `muster demo [--check] [--template slots|named|classic] [--engine muster|serf] [--seconds N] [--rate N] [-o json]

Runs a balancer and three servers on this machine, and sends them requests. Keys: a adds a server, s stops one,
k kills one (kill -9), q quits.

  --check              add, stop and kill servers without a terminal, then print a table
  --template NAME      HAProxy's template (default slots)
  --engine NAME        who gossips: muster, or a real serf agent beside each agent (default muster)
  --seconds N          length of the check, 35 to 3600 (default 60)
  --rate N             requests per second, 1 to 5000 (default 50, with --check 600)
  -o, --output FORMAT  with --check: print the table as text or json (default text)

Exit status: 0 if the demo ended normally. With --check, also no request may be lost or doubled, and traffic must follow each
change of the servers. 1 otherwise; 2 wrong usage; 130 interrupted.

Example:
  $ muster demo --check --seconds 90 -o json
`

/** @throws UsageError */
export function parseDemoOptions(argv: readonly string[]): DemoOptions {
  const values = parsed(argv)
  const check = values.check === true
  const output = parseFormat(values.output ?? 'text')
  if (output === 'json' && !check)
    throw new UsageError('-o json is for --check; without it there is nothing but a screen')
  return {
    check,
    output,
    template: oneOf('template', values.template ?? 'slots', TEMPLATES),
    engine: oneOf('engine', values.engine ?? 'muster', ENGINES),
    help: values.help === true,
    seconds: toInteger('seconds', values.seconds ?? '60', 35, 3600),
    ratePerSecond: toInteger('rate', values.rate ?? (check ? '600' : '50'), 1, 5000),
  }
}

const text = { type: 'string' } as const
/** The options in the form that `parseArgs` takes. */
export const DEMO_OPTIONS = {
  check: { type: 'boolean' },
  ...{ template: text, engine: text, seconds: text, rate: text },
  output: { type: 'string', short: 'o' },
  help: { type: 'boolean', short: 'h' },
} as const

function parsed(argv: readonly string[]) {
  try {
    return parseArgs({ args: [...argv], options: DEMO_OPTIONS }).values
  } catch (cause) {
    throw new UsageError(messageOf(cause), { cause })
  }
}

function oneOf<T extends string>(name: string, text: string, allowed: readonly T[]): T {
  const found = allowed.find(one => one === text)
  if (found === undefined) throw new UsageError(`--${name}: "${text}" is none of ${allowed.join(', ')}`)
  return found
}

/**
 * `muster serf`: Serf's command line, with Go's rules for flags and Serf's output byte for byte. If
 * Muster has a command of the same name, one file exports both: `command` for Muster, and `serfCommand`
 * for Serf.
 */
import { systemClock } from '../../base/tools/index.ts'
import { exitOnOutputError } from '../output/output.ts'
import type { Console, SerfCommand } from '../serf/console.ts'
import { GENERAL_HELP, HELP, MISPLACED_FLAGS_ERROR, type SerfCommandName } from '../serf/texts.ts'

/** Each function loads the code of one command when it is called. */
const COMMANDS: Readonly<Record<SerfCommandName, () => Promise<{ serfCommand: SerfCommand }>>> = {
  agent: () => import('../serf/agent.ts'),
  event: () => import('../serf/event.ts'),
  'force-leave': () => import('./force-leave.ts'),
  info: () => import('../serf/info.ts'),
  join: () => import('./join.ts'),
  keygen: () => import('./keygen.ts'),
  keys: () => import('./keys.ts'),
  leave: () => import('./leave.ts'),
  members: () => import('./members.ts'),
  monitor: () => import('../serf/monitor.ts'),
  query: () => import('../serf/query.ts'),
  reachability: () => import('../serf/reachability.ts'),
  rtt: () => import('../serf/rtt.ts'),
  tags: () => import('../serf/tags.ts'),
  version: () => import('./version.ts'),
}

/** The exit status for an unknown command. */
const UNKNOWN_COMMAND = 127

/** Runs a command of Serf. Its output and exit status are the same as in Serf. */
export async function runSerf(args: readonly string[], console: Console): Promise<number> {
  if (args.some(text => text === '-v' || text === '--version'))
    return (await COMMANDS.version()).serfCommand([], console)
  const { name, isHelp, hasMisplacedFlags, rest } = parseCommandLine(args)
  if (name === undefined || !isCommand(name)) {
    console.err(GENERAL_HELP)
    return name === undefined && isHelp ? 0 : UNKNOWN_COMMAND
  }
  if (isHelp) {
    console.err(HELP[name])
    return 0
  }
  if (!hasMisplacedFlags) return (await COMMANDS[name]()).serfCommand(rest, console)
  console.err(`${MISPLACED_FLAGS_ERROR}${HELP[name]}`)
  return 1
}

/** Returns the `Console` for Serf's commands: the streams, environment and signals of this process. */
export function processConsole(): Console {
  exitOnOutputError()
  return {
    out: text => void process.stdout.write(text),
    err: text => void process.stderr.write(text),
    env: process.env,
    clock: systemClock,
    runAgent: async (input, output) => (await import('./agent.ts')).runAgent(input, output),
    // Handles only Ctrl-C. SIGTERM ends the command at once, as in Serf.
    interruptSignal() {
      const controller = new AbortController()
      process.once('SIGINT', () => controller.abort())
      return controller.signal
    },
  }
}

interface CommandLine {
  readonly name: string | undefined
  readonly isHelp: boolean
  /** True if an option other than help and version stands before the command. */
  readonly hasMisplacedFlags: boolean
  readonly rest: readonly string[]
}

/** Finds the command: the first argument before `--` that is neither empty nor an option. */
function parseCommandLine(args: readonly string[]): CommandLine {
  const separator = args.indexOf('--')
  const searched = separator < 0 ? args : args.slice(0, separator)
  const isHelp = searched.some(text => HELP_FLAGS.includes(text))
  const index = searched.findIndex(text => text !== '' && !text.startsWith('-'))
  if (index < 0) return { name: undefined, isHelp, hasMisplacedFlags: false, rest: [] }
  const hasMisplacedFlags = searched
    .slice(0, index)
    .some(text => text !== '' && !GENERAL_FLAGS.includes(text))
  return { name: searched[index], isHelp, hasMisplacedFlags, rest: args.slice(index + 1) }
}

const HELP_FLAGS = ['-h', '-help', '--help']
/** The options that are valid before the command. As in Serf, `-version` has no effect. */
const GENERAL_FLAGS = [...HELP_FLAGS, '-version']

function isCommand(name: string): name is SerfCommandName {
  return Object.hasOwn(COMMANDS, name)
}

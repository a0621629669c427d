import { findClosestMatch, UsageError } from '../../base/tools/index.ts'

const OPEN_SHELL = "to open a shell with a service's code and environment: muster run SERVICE -- sh"
/**
 * Commands that people know from Docker, Heroku, Fly, Kamal or Terraform, and how to do the same with
 * Muster.
 */
const EQUIVALENTS = new Map([
  ['ps', 'to see what is running: muster status'],
  ['exec', "to run a command with a service's code and environment: muster run SERVICE -- COMMAND"],
  ['ssh', OPEN_SHELL],
  ['shell', OPEN_SHELL],
  ['destroy', 'to stop the application on all hosts and keep its data: muster deploy --remove'],
  [
    'secrets',
    'write secrets into .env.muster, refer to them as ${NAME} in muster.yaml, and run: muster deploy',
  ],
  [
    'validate',
    "to check an application's muster.yaml: muster deploy --dry-run. To check the agent's configuration on a host: muster plan",
  ],
])

/**
 * Converts Serf's single-dash long options, such as `-node`, to `--node`, because Commander would read
 * `-node` as `-n -o -d -e`. Single-letter options and all arguments after `--` are left unchanged.
 */
export function normalizeLongOptions(args: readonly string[]): string[] {
  const end = args.includes('--') ? args.indexOf('--') : args.length
  return args.map((text, index) =>
    index < end && /^-[A-Za-z][A-Za-z_.-]/.test(text) ? `-${text}` : text,
  )
}

/**
 * Checks that the command exists. Commander alone would accept `muster nonsense --help`, and
 * print the general help.
 * @throws UsageError if there is no such command
 */
export function assertCommandExists(args: readonly string[], commands: readonly string[]): void {
  const name = args[0] === 'help' ? args[1] : args[0]
  if (name === undefined || name.startsWith('-') || name === 'help' || commands.includes(name)) return
  const similar = findClosestMatch(name, commands)
  const hint =
    EQUIVALENTS.get(name) ??
    (similar === undefined ? 'muster help --all lists all commands' : `did you mean "${similar}"?`)
  throw new UsageError(`unknown command "${name}"; ${hint}`)
}

/** Returns the name of the command in `args`: `drain` for both `drain web-2` and `help drain`. */
export function findCommandName(args: readonly string[]): string | undefined {
  return args.find(text => text !== 'help' && !text.startsWith('-'))
}

/** Returns true if the command line asks for JSON. It also works if the command line has an error. */
export function wantsJson(args: readonly string[]): boolean {
  const own = args.includes('--') ? args.slice(0, args.indexOf('--')) : args
  return /(^|\0)(-o\0?|--(output|format)[=\0])json(\0|$)/.test(own.join('\0'))
}

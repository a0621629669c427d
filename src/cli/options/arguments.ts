import { nearest, UsageError } from '../../base/tools/index.ts'

/**
 * Adds a second dash to long options, because Commander reads Serf's form `-node` as
 * `-n -o -d -e`. Options of one letter stay as they are, and so do all arguments after `--`.
 */
export function withTwoDashes(args: readonly string[]): string[] {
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
export function checkCommand(args: readonly string[], commands: readonly string[]): void {
  const name = args[0] === 'help' ? args[1] : args[0]
  if (name === undefined || name.startsWith('-') || name === 'help' || commands.includes(name)) return
  const similar = nearest(name, commands)
  const hint =
    similar === undefined ? 'muster help --all lists all commands' : `did you mean "${similar}"?`
  throw new UsageError(`unknown command "${name}"; ${hint}`)
}

/** Returns the name of the command in `args`: `drain` for both `drain web-2` and `help drain`. */
export function commandNameIn(args: readonly string[]): string | undefined {
  return args.find(text => text !== 'help' && !text.startsWith('-'))
}

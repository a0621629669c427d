/** The lines `ExecStart=` and `ExecStartPre=`, by the rules of systemd.service(5). */
import { shellQuote } from '../../../base/tools/index.ts'
import { type FileLine, Refusal } from './account.ts'
import { commandOf, VARIABLE_NAME, type Variables } from './service-settings.ts'
import type { Unit } from './unit-file.ts'
import { rawWordsOf, splitVariable, unquote } from './unit-values.ts'

export interface UnitCommand {
  readonly line: FileLine
  /** The program and its arguments, with the present values of variables. */
  readonly words: readonly string[]
  /**
   * The command for `muster.yaml`. Variables such as `$NAME` stay in it if the shell expands them as
   * systemd does. Otherwise they are replaced by their present values.
   */
  readonly command: string | readonly string[]
  readonly mayFail: boolean
  /** True if `User=` does not apply. */
  readonly isPrivileged: boolean
  readonly hasVariables: boolean
}

/**
 * One argument of a command. `words` is its expansion with the present variables. `forShell` is the
 * equivalent shell syntax, or undefined if there is none.
 */
interface Argument {
  readonly words: readonly string[]
  readonly forShell: string | undefined
}

const ONLY_IN_SYSTEMD =
  /^(MAINPID|PIDFILE|INVOCATION_ID|JOURNAL_STREAM|NOTIFY_SOCKET|CREDENTIALS_DIRECTORY|SHELL|(LISTEN|WATCHDOG|SYSTEMD)_\w+)$/
/** Matches the environment variables that both systemd and Muster set. */
const OF_THE_USER = /^(HOME|USER|LOGNAME|PATH|LANG)$/

/** Reads the commands of all lines with this key. A line can have several commands, separated by `;`. */
export function commandsOf(unit: Unit, key: string, variables: Variables): UnitCommand[] {
  const read = (value: string, line: FileLine) => {
    const commands: string[][] = [[]]
    for (const word of rawWordsOf(value))
      if (word === ';') commands.push([])
      else commands.at(-1)?.push(word === '\\;' ? ';' : unquote(word, char => `\\${char}`))
    return commands
      .filter(words => words.length > 0)
      .map(words => commandIn(unit, line, words, variables))
  }
  return unit.list(key).flatMap(line => unit.account.convert(line, read) ?? [])
}

function commandIn(
  { account, expand }: Unit,
  line: FileLine,
  [first = '', ...rest]: readonly string[],
  variables: Variables,
): UnitCommand {
  const [, prefixes = '', path = ''] = /^([-@:+!]*)(.*)$/s.exec(first) ?? []
  const program = expand(path)
  if (!/^(\/[^$]*[^/$]|[\w.][^/$]*)$/.test(program) || /([-@:+]).*\1|\+.*!|!.*\+/.test(prefixes))
    throw new Refusal('Begin the command with the absolute path of a program')
  if (!program.startsWith('/') && variables['PATH'] !== undefined)
    account.name(
      line,
      'behaviour',
      "Muster looks for the program in the service's PATH, unlike systemd. Write its absolute path",
    )
  if (prefixes.includes('@'))
    account.name(
      line,
      'behaviour',
      'The program gets its path as its name, not the word after the path. Check whether it minds',
    )
  const used = new Set<string>()
  const valueOf = (name: string) => {
    used.add(name)
    return Object.hasOwn(variables, name) ? (variables[name] ?? '') : ''
  }
  const given = rest.slice(prefixes.includes('@') ? 1 : 0).map(expand)
  const all = given.map(word =>
    prefixes.includes(':') ? { words: [word], forShell: shellQuote(word) } : argumentOf(word, valueOf),
  )
  const words = [program, ...all.flatMap(argument => argument.words)]
  const hasVariables = used.size > 0
  const shellLine = [program, ...all.map(({ forShell }) => forShell)].join(' ')
  const keepsNames =
    all.every(({ forShell }) => forShell !== undefined) &&
    typeof commandOf([program, shellLine]) === 'string'
  for (const name of [...used].filter(unset => !Object.hasOwn(variables, unset))) {
    if (!VARIABLE_NAME.test(name))
      account.name(
        line,
        'none',
        'A $ names no valid variable, so systemd puts in nothing, and so does Muster. Check `command`',
      )
    else if (ONLY_IN_SYSTEMD.test(name) || (OF_THE_USER.test(name) && !keepsNames))
      account.name(line, 'behaviour', `The command gets no value for $${name}. Write one there`)
  }
  if (hasVariables && !keepsNames)
    account.name(
      line,
      'none',
      'The present values of variables are put into the command, because the shell would read them otherwise. Later changes have no effect',
    )
  // A step of root gets the values in any case.
  if (!keepsNames || line.key !== 'ExecStart') account.secrets.push(...[...used].map(valueOf))
  const command = keepsNames ? shellLine : commandOf(words)
  // `!!` means nothing on a kernel with ambient capabilities.
  return {
    line,
    words,
    command,
    mayFail: prefixes.includes('-'),
    isPrivileged: /\+|^[^!]*![^!]*$/.test(prefixes),
    hasVariables,
  }
}

/**
 * Expands the variables in one argument as systemd does. `$NAME` as a whole argument is split into
 * words. `${NAME}` is not split. `$NAME` inside a word is plain text.
 */
function argumentOf(word: string, valueOf: (name: string) => string): Argument {
  if (/^\$(?![{$])/.test(word)) {
    const value = valueOf(word.slice(1))
    const isSplitAlike = VARIABLE_NAME.test(word.slice(1)) && !/["'\\*?[\r]/.test(value)
    return { words: splitVariable(value), forShell: isSplitAlike ? word : undefined }
  }
  const parts = word.split(/(\$\$|\$\{[^}:]*\})/).map((part, index) => {
    const text = index % 2 === 1 && part === '$$' ? '$' : part
    if (index % 2 === 0 || part === '$$') return { text, forShell: text === '' ? '' : shellQuote(text) }
    const name = part.slice(2, -1)
    return { text: valueOf(name), forShell: VARIABLE_NAME.test(name) ? `"$${name}"` : "''" }
  })
  return {
    words: [parts.map(({ text }) => text).join('')],
    forShell: parts.map(({ forShell }) => forShell).join('') || "''",
  }
}

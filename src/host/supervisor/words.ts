import { split } from 'shlex'

/** Matches text in single quotes, text in double quotes, a character after a backslash, or `$`. */
const QUOTED = /'[^']*'|"(?:\\[^]|[^"\\])*"|\\[^]|\$/g

/**
 * Splits the command line of a container into words, as a shell does. Replaces no variables.
 * @throws if a quote is open, or the line ends with a backslash. The schema refuses such a line
 */
export function wordsOf(command: string | readonly string[]): readonly string[] {
  if (typeof command !== 'string') return command
  return split(command.replace(QUOTED, forShlex))
}

/**
 * Escapes one match of `QUOTED`, so that the library `shlex` reads it as Compose and `sh` do. For
 * example, they keep the `$` of `$'…'`, but `shlex` would read that as a Bash string.
 */
function forShlex(part: string): string {
  if (part === '$') return '\\$'
  return part.startsWith('"') ? inSingleQuotes(part) : part
}

/**
 * Converts `"text"` to `'text'`, because `shlex` reads double quotes differently from shells and
 * Compose. `shlex` keeps the backslash of `\$`. It also drops the backslashes that come before the
 * quotes in the same word.
 */
function inSingleQuotes(doubleQuoted: string): string {
  const text = doubleQuoted.slice(1, -1).replace(/\\([$`"\\])|\\\n/g, '$1')
  return `'${text.replaceAll("'", "'\\''")}'`
}

/** True if `wordsOf` accepts the command line. */
export function hasClosedQuotes(command: string | readonly string[]): boolean {
  try {
    wordsOf(command)
    return true
  } catch {
    return false
  }
}

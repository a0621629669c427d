import { split } from 'shlex'

/** Matches text in single quotes, text in double quotes, or a character after a backslash. */
const QUOTED = /'[^']*'|"(?:\\[^]|[^"\\])*"|\\[^]/g

/**
 * Splits the command line of a container into words, as a shell does. Replaces no variables.
 * @throws if a quote is open, or the line ends with a backslash. The schema refuses such a line
 */
export function wordsOf(command: string | readonly string[]): readonly string[] {
  if (typeof command !== 'string') return command
  return split(command.replace(QUOTED, text => (text.startsWith('"') ? inSingleQuotes(text) : text)))
}

/**
 * In double quotes, `shlex` differs from shells and Compose. It keeps the backslash of `\$`, and it
 * drops backslashes from the part of the word before the quotes.
 */
function inSingleQuotes(doubleQuoted: string): string {
  const text = doubleQuoted.slice(1, -1).replace(/\\([$`"\\])|\\\n/g, '$1')
  return `'''${text.replaceAll("'", "'\\''")}'` // the empty quotes keep `$"…"` from becoming `$'…'`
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

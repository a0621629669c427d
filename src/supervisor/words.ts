import { split } from 'shlex'

/** Matches text in single quotes, text in double quotes, or a character after a backslash. */
const QUOTED = /'[^']*'|"(?:\\[^]|[^"\\])*"|\\[^]/g

/**
 * Splits the command line of a container into words, as a shell does. Replaces no variables.
 * @throws if a quote is open, or the line ends with a backslash. The schema refuses such a line
 */
export function wordsOf(command: string | readonly string[]): readonly string[] {
  if (typeof command !== 'string') return command
  // In double quotes, shells and Compose drop the backslash of `\$`. `shlex` would keep it.
  const unescape = (text: string) => text.replace(/(\\\\)|\\([$`])/g, '$1$2')
  return split(command.replace(QUOTED, text => (text.startsWith('"') ? unescape(text) : text)))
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

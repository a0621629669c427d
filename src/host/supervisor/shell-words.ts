import { split } from 'shlex'

/** Matches text in single quotes, text in double quotes, a character after a backslash, or `$`. */
const QUOTED = /'[^']*'|"(?:\\[^]|[^"\\])*"|\\[^]|\$/g

/**
 * Splits a container's command line into words as a shell would, but without expanding variables.
 * @throws if a quote isn't closed, or if the line ends with a backslash. The schema rejects such lines.
 */
export function splitCommandLine(command: string | readonly string[]): readonly string[] {
  if (typeof command !== 'string') return command
  return split(command.replace(QUOTED, escapeForShlex))
}

/**
 * Escapes one match of `QUOTED`, so that the `shlex` library parses it in the same way as Compose and
 * `sh`. For example, Compose and `sh` keep the `$` in `$'…'`, whereas `shlex` would treat it as Bash's
 * quoting syntax.
 */
function escapeForShlex(part: string): string {
  if (part === '$') return '\\$'
  return part.startsWith('"') ? toSingleQuoted(part) : part
}

/**
 * Converts `"text"` to `'text'`, because `shlex` handles double quotes differently from shells and
 * Compose in two ways: it keeps the backslash in `"\$"`, and it drops backslashes that appear earlier
 * in the same word, before the opening quote.
 */
function toSingleQuoted(doubleQuoted: string): string {
  const text = doubleQuoted.slice(1, -1).replace(/\\([$`"\\])|\\\n/g, '$1')
  return `'${text.replaceAll("'", "'\\''")}'`
}

/** True if `splitCommandLine` accepts the command line. */
export function hasClosedQuotes(command: string | readonly string[]): boolean {
  try {
    splitCommandLine(command)
    return true
  } catch {
    return false
  }
}

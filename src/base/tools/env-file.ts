/**
 * Reads and writes env files. Quotes and escapes mean what they mean to Docker Compose. Node's `parseEnv`
 * and the dotenv packages aren't used, because they truncate a value at a `#` or an escaped quote, and
 * skip the lines that they don't understand. Parsing takes linear time, so that another user can't stall
 * a root process with a crafted file.
 */
import { TEXT_BYTES_MAX } from './text.ts'

const BLANK_LINE = /[^\S\n]*(?:#[^\n]*)?(?:\n|$)/y
/** Matches `NAME=` or `NAME: `. */
const NAME = /[^\S\n]*(?:export[ \t]+)?([\p{L}\p{N}_.:[\]-]+)(?:[^\S\n]*=|:(?=\s|$))/uy
const QUOTED = /[^\S\n]*(?:"([^"\\]*(?:\\[^][^"\\]*)*)"|'([^'\\]*(?:\\[^][^'\\]*)*)')/y
const REST_OF_LINE = /([^\n]*)\n?/y
const REFERENCE = /\$?\$\{(?:(\w+)(?:(:?-)([^${}\n]*))?\})?/
const ESCAPE = /\\(?:[abfnrtv$"\\]|0\d{0,3})/
const ESCAPE_OR_REFERENCE = new RegExp(`${REFERENCE.source}|${ESCAPE.source}`, 'g')
const CONTROLS: Readonly<Record<string, string>> = {
  a: '\x07',
  b: '\b',
  f: '\f',
  n: '\n',
  r: '\r',
  t: '\t',
  v: '\v',
}

const PROBLEMS = {
  line: 'is not NAME=value. To put several lines in one value, enclose them in quotes',
  quote:
    'has a quote that is not closed, or text after the closing quote. Enclose the whole value in double quotes, and write \\" for a quote and \\\\ for a backslash inside it',
  backticks:
    'begins with a backtick, which only some programs treat as a quote. Enclose the value in single quotes',
  reference:
    'has a ${…} that no earlier line defines. Define that variable first, or enclose the value in single quotes to keep it as it is',
  escape: 'has an invalid escape that begins with \\0. Write \\\\ for a backslash',
  size: 'makes the values larger than 1 MiB',
}

export interface EnvFileOptions {
  /** Matches the names whose `${NAME}` references are left in place, because the caller replaces them. */
  readonly deferred?: RegExp
  /** Leaves out the lines that have errors. Only use this for an example file. */
  readonly skipsErrors?: boolean
}

/**
 * Parses the environment variables in a file such as `.env`.
 * @param text has only `\n` as its line ends, as `decodeText` returns it
 * @param path the file's name, for the error message
 * @throws an error with the line number. It never includes a value, which may be a secret.
 */
export function parseEnvFile(
  text: string,
  path: string,
  { deferred, skipsErrors }: EnvFileOptions = {},
): Record<string, string> {
  const variables = new Map<string, string>()
  let position = 0
  let expandedChars = 0
  const take = (pattern: RegExp) => {
    pattern.lastIndex = position
    const match = pattern.exec(text)
    if (match) position = pattern.lastIndex
    return match
  }
  const replace = (whole: string, name?: string, operator?: string, fallback?: string): string => {
    if (whole.startsWith('\\')) return unescape(whole)
    if (name === undefined || whole.startsWith('$$')) throw new SyntaxError(PROBLEMS.reference)
    const known = variables.get(name) ?? (deferred?.test(name) ? `\${${name}}` : undefined)
    const value = operator === ':-' ? known || fallback : (known ?? fallback)
    if (value === undefined) throw new SyntaxError(PROBLEMS.reference)
    if ((expandedChars += value.length) > TEXT_BYTES_MAX) throw new SyntaxError(PROBLEMS.size)
    return value
  }
  const takeValue = (): string => {
    const [, double, single] = take(QUOTED) ?? []
    if ((double ?? single) !== undefined && !take(BLANK_LINE)) throw new SyntaxError(PROBLEMS.quote)
    if (double !== undefined) return double.replace(ESCAPE_OR_REFERENCE, replace)
    if (single !== undefined) return single.replace(/\\[^]/g, pair => (pair === "\\'" ? "'" : pair))
    const [written = ''] = (take(REST_OF_LINE)?.[1] ?? '').split(/[ \t]#/, 1)
    const plain = written.trim()
    if (/^["']/.test(plain)) throw new SyntaxError(PROBLEMS.quote)
    if (plain.startsWith('`')) throw new SyntaxError(PROBLEMS.backticks)
    return plain.replace(new RegExp(REFERENCE, 'g'), replace)
  }
  while (position < text.length) {
    if (take(BLANK_LINE)) continue
    const start = position
    const name = take(NAME)?.[1]
    try {
      if (name === undefined) throw new SyntaxError(PROBLEMS.line)
      variables.set(name, takeValue())
    } catch (cause) {
      position = start
      if (skipsErrors && take(REST_OF_LINE)) continue
      const line = text.slice(0, start).split('\n').length
      const subject = name === undefined ? 'this line' : `the value of ${name}`
      throw new Error(`${path}:${line}: ${subject} ${(cause as Error).message}`, { cause })
    }
  }
  return Object.fromEntries(variables)
}

/** Returns the line of an env file that gives a variable exactly this value. */
export function formatEnvLine(name: string, value: string): string {
  if (/^[\w:/+=.-]*$/.test(value)) return `${name}=${value}\n`
  if (!/['\\\r]/.test(value)) return `${name}='${value}'\n`
  return `${name}="${value.replace(/["\\$]/g, '\\$&').replaceAll('\r', '\\r')}"\n`
}

function unescape(escape: string): string {
  const letter = escape.charAt(1)
  if (letter !== '0') return CONTROLS[letter] ?? letter
  if (!/^\\0(?!000)[0-3][0-7]{2}$/.test(escape)) throw new SyntaxError(PROBLEMS.escape)
  return String.fromCharCode(Number.parseInt(escape.slice(2), 8))
}

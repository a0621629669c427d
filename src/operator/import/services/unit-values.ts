/** The values in a unit, by the rules of systemd.syntax(7), systemd.time(7) and systemd.exec(5). */
import { Refusal } from './account.ts'
import { signalNamed, type Variables } from './service-settings.ts'

const WORD = /(?:\\[^]|"(?:\\[^]|[^"\\])*"|'(?:\\[^]|[^'\\])*'|[^ \t\r\n"'\\])+/g
const ESCAPE = /\\(x[\da-fA-F]{2}|[0-3][0-7]{2}|u[\da-fA-F]{4}|U[\da-fA-F]{8}|[^])/g
const ESCAPES: Variables = {
  a: '\x07',
  b: '\b',
  f: '\f',
  n: '\n',
  r: '\r',
  s: ' ',
  t: '\t',
  v: '\v',
  '\\': '\\',
  '"': '"',
  "'": "'",
}

/** Splits a value at white space. The words keep their quotes and escapes. @throws Refusal */
export function rawWordsOf(value: string): string[] {
  if (value.replace(WORD, '').trim() !== '')
    throw new Refusal('A quote is not closed, or a backslash is at the end. Correct this')
  return value.match(WORD) ?? []
}

/**
 * Removes the quotes of a word, and replaces its escape sequences.
 * @param unknown returns the replacement for an unknown escape sequence. It gets the character after the
 * backslash
 * @throws Refusal
 */
export function unquote(word: string, unknown: (char: string) => string): string {
  return withoutQuotes(word).replace(ESCAPE, (_, code: string) => {
    if (code.length === 1) return ESCAPES[code] ?? unknown(code)
    const point = /^\d/.test(code) ? Number.parseInt(code, 8) : Number.parseInt(code.slice(1), 16)
    if (point === 0 || point > (/^u/i.test(code) ? 0x10ffff : 0x7f))
      throw new Refusal('Muster cannot pass on the byte of this escape. Write the character itself')
    return String.fromCodePoint(point)
  })
}

/**
 * Splits a variable's value into words, as systemd does for `$NAME` in a command. In such a value, a
 * backslash only makes the next character literal.
 */
export function splitVariable(value: string): string[] {
  // An open quote ends with the value.
  const words =
    value.match(/(?:\\[^]?|"(?:\\[^]?|[^"\\])*"?|'(?:\\[^]?|[^'\\])*'?|[^ \t\r\n"'\\])+/g) ?? []
  return words.map(word =>
    word
      .replace(
        /\\[^]|"((?:\\[^]?|[^"\\])*)"?|'((?:\\[^]?|[^'\\])*)'?/g,
        (part, double?: string, single?: string) => double ?? single ?? part,
      )
      .replace(/\\([^]?)/g, '$1'),
  )
}

function withoutQuotes(word: string): string {
  return word.replace(/\\[^]|"(?:\\[^]|[^"\\])*"|'(?:\\[^]|[^'\\])*'/g, part =>
    part[0] === '\\' ? part : part.slice(1, -1),
  )
}

/**
 * Expands specifiers such as `%i`.
 * @throws Refusal, which lists all unknown specifiers
 */
export function withSpecifiers(
  text: string,
  values: Readonly<Record<string, string | undefined>>,
): string {
  const unknown = new Set<string>()
  const result = text.replace(/%([A-Za-z0-9%])/g, (found, letter: string) => {
    if (letter !== '%' && values[letter] === undefined) unknown.add(found)
    return values[letter] ?? '%'
  })
  if (unknown.size > 0)
    throw new Refusal(
      `Write the value of ${[...unknown].join(' and ')} there, or %% for a percent sign`,
    )
  return result
}

const DAY_MS = 86_400_000
const UNITS_MS: readonly (readonly [RegExp, number])[] = [
  [/^(usec|[uµμ]s)$/, 0.001],
  [/^(msec|ms)$/, 1],
  [/^(seconds?|sec|s|)$/, 1000],
  [/^(minutes?|min|m)$/, 60_000],
  [/^(hours?|hr|h)$/, 3_600_000],
  [/^(days?|d)$/, DAY_MS],
  [/^(weeks?|w)$/, 7 * DAY_MS],
  [/^(months?|M)$/, 30.4375 * DAY_MS],
  [/^(years?|y)$/, 365.25 * DAY_MS],
]

/** Reads a time span such as `1min 30s`. A number alone means seconds. @throws Refusal */
export function spanMsOf(value: string): number {
  if (value === 'infinity') return Number.POSITIVE_INFINITY
  let sumMs = 0
  const rest = value.replace(
    /(\d+(?:\.\d+)?|\.\d+)(?![\d.])\s*([a-zA-Zµμ]*)\s*/gy,
    (_, amount: string, unit: string) => {
      sumMs += Number(amount) * (UNITS_MS.find(([names]) => names.test(unit))?.[1] ?? Number.NaN)
      return ''
    },
  )
  if (rest !== '' || value === '' || Number.isNaN(sumMs))
    throw new Refusal('This is no time span. Write one such as 90s or 5min')
  return Math.round(sumMs)
}

export const FALSE = /^(0|no?|f(alse)?|off)$/i

/** @throws Refusal */
export function isTrue(value: string): boolean {
  if (/^(1|y(es)?|t(rue)?|on)$/i.test(value)) return true
  if (FALSE.test(value)) return false
  throw new Refusal('Write yes or no')
}

/** systemd's names for the exit statuses from 0 on. `BSD_STATUSES` has the names from 64 on. */
const LOW_STATUSES =
  'SUCCESS FAILURE INVALIDARGUMENT NOTIMPLEMENTED NOPERMISSION NOTINSTALLED NOTCONFIGURED NOTRUNNING'
const BSD_STATUSES =
  'USAGE DATAERR NOINPUT NOUSER NOHOST UNAVAILABLE SOFTWARE OSERR OSFILE CANTCREAT IOERR TEMPFAIL PROTOCOL NOPERM CONFIG'
const STATUSES = new Map([
  ...LOW_STATUSES.split(' ').map((name, index) => [name, index] as const),
  ...BSD_STATUSES.split(' ').map((name, index) => [name, 64 + index] as const),
])

/** Reads a list of exit statuses and signals. @throws Refusal */
export function endsOf(value: string): (number | string)[] {
  return value.split(/\s+/).map(word => {
    const end = /^\d+$/.test(word) ? Number(word) : (STATUSES.get(word) ?? signalNamed(word))
    if (end === undefined || Number(end) > 255)
      throw new Refusal('Write exit statuses from 0 to 255, or names of signals')
    return end
  })
}

/**
 * Matches one entry of an `EnvironmentFile`: a comment, an assignment, or a line without `=`. The groups
 * are the key, the quoted beginning of the value, and the rest of the value.
 */
const ASSIGNMENT =
  /[#;](?:\\[^]|[^\r\n])*|(?=\S)([^=\r\n]*)(?:=((?:[ \t]*(?:'[^']*'?|"(?:\\[^]|[^"\\])*"?))*)[ \t]*((?:\\[^]?|[^\\\r\n])*))?/g

/** Reads an `EnvironmentFile`. A line without `=` has an empty key. A `#` after a value is no comment. */
export function assignmentsIn(text: string): { line: number; key: string; value: string }[] {
  let [line, counted] = [1, 0]
  return [...text.matchAll(ASSIGNMENT)].flatMap(({ 1: key, 2: inQuotes, 3: bare = '', index }) => {
    line += text.slice(counted, index).split('\n').length - 1
    counted = index
    if (key === undefined) return []
    if (inQuotes === undefined) return { line, key: '', value: '' }
    const start = inQuotes.replace(
      /[ \t]*(?:'([^']*)'?|"((?:\\[^]|[^"\\])*)"?)/g,
      (_, single?: string, double = '') =>
        single ?? (double as string).replace(/\\(["\\`$])|\\\n/g, '$1'),
    )
    return { line, key: key.trimEnd(), value: start + bare.replace(/\\[\r\n]|\\([^]?)|[ \t]+$/g, '$1') }
  })
}

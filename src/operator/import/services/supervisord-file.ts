/**
 * Parses the lines and values of a `supervisord.conf` in the same way as Python's `configparser` and
 * `shlex`.
 */
import { type FileLine, Refusal } from './line-tracker.ts'
import type { SourceFile } from '../imported.ts'
import { assertSupportedVariable, VARIABLE_NAME, type Variables } from './service-settings.ts'

/**
 * Parses an INI file into its entries, with keys in lower case. A line that is indented more than the
 * previous key continues that key's value.
 */
export function parseIniLines({ path, text }: SourceFile): FileLine[] {
  const lines: FileLine[] = []
  let section = ''
  let keyIndent = Number.POSITIVE_INFINITY
  for (const [index, raw] of text.split(/\r\n?|\n/).entries()) {
    const content = raw.replace(/(^|\s)[;#].*/s, '').trim()
    const indent = raw.search(/\S/)
    const last = lines.at(-1)
    if (content === '') continue
    if (last !== undefined && indent > keyIndent) {
      lines[lines.length - 1] = { ...last, value: `${last.value}\n${content}` }
      continue
    }
    const header = /^\[(.+)\]/.exec(content)?.[1]
    section = header ?? section
    const [, key = '', value = content] = /^([^=:]*)[=:](.*)$/s.exec(content) ?? []
    keyIndent = header === undefined && key !== '' ? indent : Number.POSITIVE_INFINITY
    if (header === undefined)
      lines.push({ path, line: index + 1, section, key: key.trim().toLowerCase(), value: value.trim() })
  }
  return lines
}

/**
 * Expands placeholders such as `%(process_num)02d`.
 * @throws Refusal if the text has a stray `%` or unknown placeholders. The message lists all unknown
 *   placeholders.
 */
export function expandPlaceholders(
  text: string,
  values: Readonly<Record<string, string | number>>,
): string {
  const unknown = new Set<string>()
  const result = text.replace(
    /%(?:%|\((\w+)\)(0?)(\d{0,2})([sdi]))?/g,
    (found, name?: string, zero = '', width = '', kind = '') => {
      if (found === '%%') return '%'
      if (name === undefined)
        throw new Refusal('Muster does not understand a % here. Write %% for a percent sign')
      const value = Object.hasOwn(values, name) ? values[name] : undefined
      if (value === undefined || (kind !== 's' && typeof value !== 'number')) unknown.add(found)
      return String(value).padStart(Number(width), zero !== '' && kind !== 's' ? '0' : ' ')
    },
  )
  if (unknown.size > 0) throw new Refusal(`Replace ${[...unknown].join(' and ')} with the actual value`)
  return result
}

const WORD = /(?:\\[^]|"(?:\\[^]|[^"\\])*"|'[^']*'|[^ \t\r\n"'\\])+/g

/**
 * Splits a command into words. supervisord doesn't use a shell, so `$`, `&&` and `>` have no special
 * meaning.
 * @throws Refusal if the command is empty or has an unclosed quote
 */
export function splitCommand(command: string): string[] {
  const words = command.match(WORD) ?? []
  if (command.replace(WORD, '').trim() !== '' || words.length === 0)
    throw new Refusal(
      'The command is empty, or a quote is not closed. A ; or # after a space starts a comment, even inside quotes',
    )
  return words.map(word =>
    word.replace(
      /\\([^])|"((?:\\[^]|[^"\\])*)"|'([^']*)'/g,
      (_, escaped?: string, double?: string, single = '') =>
        escaped ?? double?.replace(/\\(["\\])/g, '$1') ?? single,
    ),
  )
}

/**
 * Parses environment variables in the form `A=1,B="some text"`. Backslashes have no special meaning.
 * @throws Refusal if the list is malformed or has an unsupported value
 */
export function parseVariables(text: string): Variables {
  const variables = new Map<string, string>()
  const pair = /\s*(\w+)\s*=\s*("[^"]*"|'[^']*'|[\w/.+():-][\w/.+():'"-]*)\s*(?:,|$)/gy
  const rest = text.replace(pair, (found, name: string, value: string) => {
    variables.set(name, value.replace(/^["']+|["']+$/g, ''))
    assertSupportedVariable(name, value)
    return VARIABLE_NAME.test(name) ? '' : found
  })
  if (rest.trim() !== '')
    throw new Refusal('Write environment variables as NAME="value", separated by commas')
  return Object.fromEntries(variables)
}

/**
 * Parses a boolean value such as `true`, `no`, `on` or `0`.
 * @throws Refusal for any other value
 */
export function parseBoolean(value: string): boolean {
  if (/^(yes|true|on|1)$/i.test(value)) return true
  if (/^(no|false|off|0)$/i.test(value)) return false
  throw new Refusal('Use true or false')
}

/**
 * Parses a whole number from `min` to `max`, inclusive.
 * @throws Refusal for any other value
 */
export function parseWholeNumber(value: string, min: number, max: number): number {
  const number = /^\s*\d+\s*$/.test(value) ? Number(value) : Number.NaN
  if (number >= min && number <= max) return number
  throw new Refusal(`Use a whole number from ${min} to ${max}`)
}

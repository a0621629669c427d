/** Formats values as Go does, because Serf is written in Go. */
import { type Decoded, Float64, Raw, textFromBytes } from '../../base/codec/index.ts'
import { sortedEntries } from '../output/sorted.ts'

/** Quotes text like Go's `strconv.Quote`. */
export function quote(text: string | Uint8Array): string {
  const bytes = typeof text === 'string' ? Buffer.from(text) : text
  return `"${Array.from(textFromBytes(bytes), quotedCharacter).join('')}"`
}

function quotedCharacter(character: string): string {
  const escape = ESCAPES[character]
  if (escape !== undefined) return escape
  if (character === ' ' || /[\p{L}\p{M}\p{N}\p{P}\p{S}]/u.test(character)) return character
  const codePoint = character.codePointAt(0) as number
  // `textFromBytes` turns an invalid byte such as 0x80 into U+DC80.
  const isInvalidByte = codePoint >= 0xdc80 && codePoint <= 0xdcff
  if (codePoint < 0x80 || isInvalidByte) return `\\x${hex(codePoint & 0xff, 2)}`
  return codePoint > 0xffff ? `\\U${hex(codePoint, 8)}` : `\\u${hex(codePoint, 4)}`
}

const ESCAPES: Readonly<Record<string, string>> = {
  '\x07': '\\a',
  '\b': '\\b',
  '\f': '\\f',
  '\n': '\\n',
  '\r': '\\r',
  '\t': '\\t',
  '\v': '\\v',
  '\\': '\\\\',
  '"': '\\"',
}

function hex(value: number, digits: number): string {
  return value.toString(16).padStart(digits, '0')
}

/** A value that can be printed as JSON. A byte array is printed as UTF-8 text. */
type Json = string | number | null | Uint8Array | readonly Json[] | { readonly [key: string]: Json }

/**
 * Formats JSON like Go's `json.MarshalIndent` with two spaces. Keeps the order of the keys.
 */
export function jsonText(value: Json, indent = ''): string {
  if (typeof value === 'string') return jsonString(value)
  if (value === null || typeof value === 'number') return String(value)
  if (value instanceof Uint8Array)
    return jsonString(textFromBytes(value)).replace(/[\udc80-\udcff]/gu, '\\ufffd') // invalid bytes
  const inner = `${indent}  `
  const isList = Array.isArray(value)
  const items = isList
    ? (value as readonly Json[]).map(item => jsonText(item, inner))
    : Object.entries(value).map(([key, item]) => `${jsonString(key)}: ${jsonText(item, inner)}`)
  const [open, close] = isList ? '[]' : '{}'
  if (items.length === 0) return `${open}${close}`
  return `${open}\n${items.map(item => inner + item).join(',\n')}\n${indent}${close}`
}

function jsonString(text: string): string {
  return `"${text.replace(JSON_SPECIAL, jsonEscape)}"`
}

function jsonEscape(char: string): string {
  const shortEscape = '"\\\n\r\t'.includes(char) ? ESCAPES[char] : undefined
  return shortEscape ?? `\\u${hex(char.charCodeAt(0), 4)}`
}

/** The characters that Go escapes in JSON. Go does not escape U+007F to U+009F. */
const JSON_SPECIAL = /["\\<>&\u2028\u2029]|(?![\x7f-\x9f])\p{Cc}/gu

/**
 * Formats a table as Serf does. Splits each line at `|` and trims the cells. Puts two spaces
 * between columns. Does not pad the last cell of a row.
 */
export function columns(lines: readonly string[]): string {
  const rows = lines.map(line => line.split('|').map(trimSpace))
  const widths: number[] = []
  for (const row of rows)
    for (const [column, cell] of row.entries())
      widths[column] = Math.max(widths[column] ?? 0, widthOf(cell))
  const pad = (cell: string, column: number) => cell + ' '.repeat((widths[column] ?? 0) - widthOf(cell))
  return rows.map(row => [...row.slice(0, -1).map(pad), row.at(-1)].join('  ')).join('\n')
}

/** Returns the width of a cell as Serf counts it: in Unicode code points. */
function widthOf(text: string): number {
  return Array.from(text).length
}

/** Removes white space at both ends like Go's `strings.TrimSpace`. */
export function trimSpace(text: string): string {
  return text.replace(/^[\s\u0085]+|[\s\u0085]+$/g, '')
}

/**
 * Formats a field of an event like Go's `%#v`.
 * @param isNested true in a list or map, where Go formats nil and bytes differently
 */
export function formatGoValue(value: Decoded, isNested = false): string {
  if (value === null) return isNested ? 'interface {}(nil)' : '<nil>'
  if (typeof value === 'boolean') return String(value)
  if (typeof value === 'number' || typeof value === 'bigint') return goInteger(value)
  if (value instanceof Float64) return String(value.value)
  if (value instanceof Raw) return quote(value.bytes)
  if (value instanceof Uint8Array)
    return `[]${isNested ? 'uint8' : 'byte'}{${Array.from(value, byte => `0x${byte.toString(16)}`).join(', ')}}`
  if (Array.isArray(value))
    return `[]interface {}{${value.map(item => formatGoValue(item, true)).join(', ')}}`
  const entries = sortedEntries(Object.fromEntries(value)).map(
    ([key, item]) => `${quote(key)}:${formatGoValue(item, true)}`,
  )
  return `map[interface {}]interface {}{${entries.join(', ')}}`
}

/**
 * Formats an integer like Go's `%#v`. Serf decodes numbers above 127 as unsigned, and Go prints unsigned
 * integers in hexadecimal.
 */
function goInteger(value: number | bigint): string {
  return value >= 128 ? `0x${value.toString(16)}` : String(value)
}

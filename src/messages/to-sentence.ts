/** Makes sentences from codes, with the templates in `table.ts`. */
import { formatAge, formatCount, type Log, type LogFields } from '../base/index.ts'
import type { DriftReport, MissingSetting } from '../haproxy/index.ts'
import type { GuardReport } from '../pool/index.ts'
import type { CodedMessage } from './codes.ts'
import { DRIFTS, GUARDS, REASONS, type Sentence, SETTINGS } from './sentences.ts'

/** Matches the alerts at the end of HAProxy's output, which only say that there were errors. */
const ALERT_SUMMARY = /: (Fatal errors|Error\(s\)) found in configuration/
const NAMES_MAX = 5
const QUOTE_LENGTH_MAX = 160
const LINE_LENGTH_MAX = 300
const SHARES: Readonly<Record<number, string>> = { 0.5: 'half', 0.25: 'a quarter' }

type Coded = CodedMessage | GuardReport | MissingSetting | Pick<DriftReport, 'outcome'>

export function toSentence(coded: Coded): string {
  const sentence = fillTemplate(sentenceFor(coded), path => valueAt(coded, path))
  return 'also' in coded && coded.also !== undefined
    ? `${sentence}; ${toSentence(coded.also)}`
    : sentence
}

function sentenceFor(coded: Coded): Sentence {
  if ('outcome' in coded) return DRIFTS[coded.outcome]
  if ('guard' in coded) return GUARDS[coded.guard]
  return 'setting' in coded ? SETTINGS[coded.setting] : REASONS[coded.code]
}

export function reasonFields<R extends CodedMessage>(
  why: R,
): { readonly reason: string; readonly why: R } {
  return { reason: toSentence(why), why }
}

export function logWithSentences(log: Log): Log {
  const convert = (fields: LogFields) =>
    Object.fromEntries(
      Object.entries(fields).map(([key, value]) => [key, isCoded(value) ? toSentence(value) : value]),
    )
  return {
    error: (fields, sentence) => log.error(convert(fields), sentence),
    warn: (fields, sentence) => log.warn(convert(fields), sentence),
    info: (fields, sentence) => log.info(convert(fields), sentence),
    debug: (fields, sentence) => log.debug(convert(fields), sentence),
    child: fields => logWithSentences(log.child(fields)),
  }
}

function isCoded(value: unknown): value is CodedMessage | GuardReport {
  const { guard = '', code = '' } = (value ?? {}) as { readonly guard?: string; readonly code?: string }
  return Object.hasOwn(GUARDS, guard) || Object.hasOwn(REASONS, code)
}

/** Reads a field. Undefined, an empty text and an empty list count as no value. */
type FieldReader = (path: string) => unknown

/** Fills the first template whose required fields all have a value. */
export function fillTemplate(sentence: Sentence, readField: FieldReader): string {
  const templates = [sentence].flat() as readonly string[]
  for (const template of templates) {
    // A part in brackets is left out if one of its fields has no value.
    const shortened = template.replace(/\[(.*?)\]/g, (_, part: string) =>
      fillFields(part, readField) === undefined ? '' : part,
    )
    const text = fillFields(shortened, readField)
    if (text !== undefined) return text
  }
  // Each template lacks a required value, so use the last template without its fields.
  return templates.at(-1)?.replace(/\[.*?\]|\{.*?\}/g, '') ?? ''
}

/** Returns undefined if a field has no value. */
function fillFields(text: string, readField: FieldReader): string | undefined {
  const parts = text.split(/\{(.*?)\}/) // every second part is a field
  const texts = parts.map((part, index) => (index % 2 === 1 ? fieldText(part, readField) : part))
  return texts.includes(undefined) ? undefined : texts.join('')
}

function fieldText(field: string, readField: FieldReader): string | undefined {
  const [path = '', format] = field.split('|')
  const value = readField(path)
  if (value === undefined || value === '' || (Array.isArray(value) && value.length === 0))
    return undefined
  if (format === 'quoted') return quoteLine(String(value))
  if (format === 'share') return SHARES[Number(value)] ?? String(value)
  if (format === 'utc') return `${String(value).slice(0, 19).replace('T', ' ')} UTC`
  if (format === 'ago')
    return `${formatAge(Number(readField('facts.nowMs')) - Date.parse(String(value)))} ago`
  if (format !== undefined) return formatCount(Number(value), format) // a noun, such as `server`
  if (Array.isArray(value)) return joinNames(value.map(String))
  if (typeof value === 'number') return path.endsWith('Ms') ? formatAge(value) : String(value)
  return mainLine(String(value))
}

/** Returns the value at a path such as `a.b.0`. */
export function valueAt(from: unknown, path: string): unknown {
  let value = from
  for (const key of path.split('.')) value = (value as Record<string, unknown> | undefined)?.[key]
  return value
}

/** Makes `a, b and c` from three names, and `a, b, c, d and 7 more` from a long list. */
export function joinNames(names: readonly string[]): string {
  if (names.length === 1) return `${names[0]}`
  const first = names.slice(0, Math.min(names.length, NAMES_MAX) - 1)
  const last = names.length > NAMES_MAX ? `${names.length - first.length} more` : names.at(-1)
  return `${first.join(', ')} and ${last}`
}

/** Quotes a text of another program, shortened to one line. */
export function quoteLine(text: string | undefined): string | undefined {
  const line = toOneLine(text ?? '')
  if (line === '') return undefined
  return JSON.stringify(line.length > QUOTE_LENGTH_MAX ? `${line.slice(0, QUOTE_LENGTH_MAX)}…` : line)
}

export function toOneLine(text: string): string {
  return text.replace(/\s+/g, ' ').trim()
}

/**
 * Returns HAProxy's first alert with a cause, or else the first line of the text. A long line is cut
 * in the middle: it begins with the place of the error, and can end with the wrong word.
 */
function mainLine(text: string): string {
  if (!text.includes('\n')) return text
  const lines = text.split('\n')
  const alerts = lines.filter(line => line.includes('[ALERT]'))
  const alert = alerts.find(line => !ALERT_SUMMARY.test(line)) ?? alerts[0]
  const line = alert?.replace(/^.*?\[ALERT\]\s*\(\d+\)\s*:\s*/, '').trim() ?? lines[0] ?? ''
  const half = LINE_LENGTH_MAX / 2
  return line.length > LINE_LENGTH_MAX ? `${line.slice(0, half)} … ${line.slice(-half)}` : line
}

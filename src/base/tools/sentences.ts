/**
 * Helpers that insert values into sentences. A value can come from another agent or program, so it may
 * be missing or not match its declared type. None of these functions throws in that case.
 */
import { CONTROL_CHARACTERS, formatAge, formatBytes, formatCount, shorten } from './format.ts'

/** A value in a sentence. A list becomes `a, b and c`. */
export type SentenceField = string | number | readonly (string | number)[] | undefined

/** The placeholder for a missing value in a sentence. */
export const MISSING = '(unknown)'

/**
 * Matches the summary alerts at the end of HAProxy's output, which say that there were errors but not
 * what they were.
 */
const ALERT_SUMMARY = /: (Fatal errors|Error\(s\)) found in configuration/
const NAMES_MAX = 5
const LINE_LENGTH_MAX = 300
const FIELD_LENGTH_MAX = 2_000
const SENTENCE_LENGTH_MAX = 4_000

/**
 * A template tag that builds a sentence. The result is always one printable line, whatever the fields
 * contain. A missing field is shown as `(unknown)`.
 */
export function say(parts: TemplateStringsArray, ...fields: readonly SentenceField[]): string {
  return fillTemplate(
    parts,
    fields.map(field => formatField(field) ?? MISSING),
  )
}

/**
 * Like `say`, but for an optional part of a sentence. Returns an empty string if any field is missing
 * or empty.
 */
export function ifKnown(parts: TemplateStringsArray, ...fields: readonly SentenceField[]): string {
  const texts = fields.map(formatField)
  return texts.every(Boolean) ? fillTemplate(parts, texts) : ''
}

/** Formats a duration, such as `42 s`. */
export function age(ms: number | undefined): string | undefined {
  return isNumber(ms) ? formatAge(ms) : undefined
}

/** Formats a number with its noun: `1 server`, `2 servers`. */
export function count(number: number | undefined, noun: string): string | undefined {
  return isNumber(number) ? formatCount(number, noun) : undefined
}

/**
 * Formats a number of bytes, such as `3 MiB`.
 * @returns undefined for 0, which means that the size is unknown
 */
export function size(bytes: number | undefined): string | undefined {
  return isNumber(bytes) && bytes > 0 ? formatBytes(bytes) : undefined
}

/** Converts an ISO 8601 timestamp to the form `2026-11-21 12:00:00 UTC`. */
export function utc(time: string | undefined): string | undefined {
  if (typeof time !== 'string' || time === '') return undefined
  return `${time.slice(0, 19).replace('T', ' ')} UTC`
}

/**
 * Formats a fraction: 0.5 becomes `half`, and 0.25 `a quarter`. Other numbers are returned unchanged.
 */
export function fractionText(part: number | undefined): SentenceField {
  if (part === 0.5) return 'half'
  return part === 0.25 ? 'a quarter' : part
}

/**
 * Joins names into a list such as `a, b and c`. A long list is shortened to `a, b, c, d and 7 more`.
 */
export function joinNames(names: readonly string[]): string {
  if (names.length <= 1) return names[0] ?? ''
  const first = names.slice(0, Math.min(names.length, NAMES_MAX) - 1)
  const last = names.length > NAMES_MAX ? `${names.length - first.length} more` : names.at(-1)
  return `${first.join(', ')} and ${last}`
}

/**
 * Removes duplicate sentences, and sentences that are contained in a longer one. For example, the alert
 * about an empty pool includes the text of the alert about the pool's server.
 */
export function removeRedundantSentences(sentences: readonly string[]): string[] {
  const unique = [...new Set(sentences)]
  return unique.filter(
    sentence => !unique.some(other => other !== sentence && other.includes(sentence)),
  )
}

function fillTemplate(parts: TemplateStringsArray, texts: readonly (string | undefined)[]): string {
  return shorten(String.raw({ raw: parts }, ...texts), SENTENCE_LENGTH_MAX)
}

/**
 * Formats a field as a string. Returns undefined for an empty list or a value of an unexpected type.
 */
function formatField(field: unknown): string | undefined {
  if (!Array.isArray(field)) return formatScalar(field)
  if (field.length === 0) return undefined
  return joinNames(field.map(item => formatScalar(item) ?? MISSING))
}

function formatScalar(value: unknown): string | undefined {
  if (typeof value !== 'string') return isNumber(value) ? String(value) : undefined
  const line = shorten(pickMainLine(value), FIELD_LENGTH_MAX)
  return line.replace(CONTROL_CHARACTERS, character => (/\s/.test(character) ? ' ' : '\ufffd'))
}

/**
 * Picks the most useful line of a multiline string: HAProxy's first `[ALERT]` that names a cause, or
 * else the first line. A long line is shortened in the middle, because its start gives the error's
 * location and its end may name the offending word.
 */
function pickMainLine(text: string): string {
  if (!text.includes('\n')) return text
  const lines = text.split('\n')
  const alerts = lines.filter(line => line.includes('[ALERT]'))
  const alert = alerts.find(line => !ALERT_SUMMARY.test(line)) ?? alerts[0]
  const line = alert?.replace(/^.*?\[ALERT\]\s*\(\d+\)\s*:\s*/, '').trim() ?? lines[0] ?? ''
  const half = LINE_LENGTH_MAX / 2
  return line.length > LINE_LENGTH_MAX ? `${line.slice(0, half)} … ${line.slice(-half)}` : line
}

function isNumber(value: unknown): value is number {
  return Number.isFinite(value)
}

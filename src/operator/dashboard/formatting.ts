/** Formats numbers, times and untrusted text for display. */

import type { Range } from '../../cluster/api/index.ts'
import { shorten, unquoteAgentMessages } from '../../base/tools/format.ts'

export const RANGE_NAMES: Readonly<Record<Range, string>> = {
  '10m': '10 min',
  '1h': '1 hour',
  '24h': '24 hours',
  '7d': '7 days',
}
export const DAY_MS = 86_400_000
export const CHARACTERS_MAX = 1_000
/** Matches the ordinary words that the agent's messages begin with. */
const FIRST_WORDS =
  /^(?:an?|the|this|there|its?|no|none|nothing|all|most|other|some(?:one|thing)?|two|in|with(?:in)?|your|cannot|service|pool|port|container|requests|replicas|snapshots|load|gossip) /

/**
 * Makes untrusted text safe to display. Truncates it, removes terminal color codes, and replaces
 * characters that could hide or reverse other text.
 */
export function toDisplayText(text: string, lengthMax = CHARACTERS_MAX): string {
  return shorten(text, lengthMax)
    .replace(/\p{Cc}\[[\d;]*m/gu, '')
    .replace(/[\t\r\n]/g, ' ')
    .replace(/[\p{Cc}\p{Bidi_Control}]/gu, '\ufffd')
}

/**
 * Removes the markers that attribute parts of a message to other agents, and names those agents once at
 * the end instead, as in `… (says web-1)`.
 */
export function moveAttributionsToEnd(marked: string): string {
  const { text, sources } = unquoteAgentMessages(marked)
  return sources.length === 0
    ? text
    : `${shorten(text, CHARACTERS_MAX / 2)} (says ${sources.join(', ')})`
}

/**
 * Formats a time as `14:02:11` in the browser's time zone, or as `Dec 18` if it is more than a day
 * before `nowMs`.
 */
export function formatClockTime(atMs: number, nowMs = atMs): string {
  const date = new Date(atMs)
  return nowMs - atMs > DAY_MS ? date.toDateString().slice(4, 10) : date.toTimeString().slice(0, 8)
}

/** Formats a time as `14:02:11`, or as `Fri 14:02` if `hasDay` is true. */
export function formatTimeWithOptionalDay(atMs: number, hasDay: boolean): string {
  const day = new Date(atMs).toDateString().slice(0, 3)
  return hasDay ? `${day} ${formatClockTime(atMs).slice(0, 5)}` : formatClockTime(atMs)
}

/** Formats a response time, and returns the number and its unit separately. */
export function formatDurationParts(ms: number): [number: string, unit: string] {
  return ms < 1000
    ? [ms < 1 ? '<1' : formatAmount(ms), ' ms']
    : [String(Number((ms / 1000).toFixed(1))), ' s']
}

/**
 * Formats a number in rounded form, such as `0.3`, `42` or `12k`. A small positive number is never
 * shown as `0`.
 */
export function formatAmount(value: number | undefined): string {
  if (value === undefined) return '–'
  if (value >= 10_000) return `${Math.round(value / 1000)}k`
  return String(value > 0 && value < 1 ? Math.max(0.1, Number(value.toFixed(1))) : Math.round(value))
}

export function formatPercent(share: number): string {
  return `${Math.round(share * 100)}%`
}

/** Appends a period, unless the text is empty or already ends like a sentence. */
export function withFinalPeriod(text: string): string {
  return /[.!?…]$|^$/.test(text) ? text : `${text}.`
}

/**
 * Turns a message into a sentence. Only a known first word is capitalized, because many messages begin
 * with the name of a host or service, whose spelling must not change.
 */
export function toFullSentence(message: string): string {
  const isWord = FIRST_WORDS.test(message)
  return withFinalPeriod(isWord ? message.charAt(0).toUpperCase() + message.slice(1) : message)
}

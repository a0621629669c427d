/** Formats numbers, times and untrusted texts for display. */

import type { Range } from '../../cluster/api/index.ts'
import { shorten, unquoteAgents } from '../../base/tools/format.ts'

export const RANGE_NAMES: Readonly<Record<Range, string>> = {
  '10m': '10 min',
  '1h': '1 hour',
  '24h': '24 hours',
  '7d': '7 days',
}
export const DAY_MS = 86_400_000
const CHARACTERS_MAX = 1_000

/** Cuts a long text. Removes a terminal's colours, and characters that hide or reverse other text. */
export function printable(text: string): string {
  return shorten(text, CHARACTERS_MAX)
    .replace(/\p{Cc}\[[\d;]*m/gu, '')
    .replace(/[\t\r\n]/g, ' ')
    .replace(/[\p{Cc}\p{Bidi_Control}]/gu, '\ufffd')
}

/** Names the agents whose words a text has once, at its end. */
export function withOneSource(marked: string): string {
  const { text, sources } = unquoteAgents(marked)
  return sources.length === 0
    ? text
    : `${shorten(text, CHARACTERS_MAX / 2)} (says ${sources.join(', ')})`
}

/** Returns `14:02:11` in the browser's time zone, or `Dec 18` for a time long before `nowMs`. */
export function clock(atMs: number, nowMs = atMs): string {
  const date = new Date(atMs)
  return nowMs - atMs > DAY_MS ? date.toDateString().slice(4, 10) : date.toTimeString().slice(0, 8)
}

/** Returns `14:02:11`, or `Fri 14:02` if the day matters. */
export function moment(atMs: number, hasDay: boolean): string {
  const day = new Date(atMs).toDateString().slice(0, 3)
  return hasDay ? `${day} ${clock(atMs).slice(0, 5)}` : clock(atMs)
}

/** Returns a response time as a number and its unit. */
export function timeParts(ms: number): [number: string, unit: string] {
  return ms < 1000
    ? [ms < 1 ? '<1' : amount(ms), ' ms']
    : [String(Number((ms / 1000).toFixed(1))), ' s']
}

/** Rounds a number. A small number never becomes `0`. */
export function amount(value: number | undefined): string {
  if (value === undefined) return '–'
  if (value >= 10_000) return `${Math.round(value / 1000)}k`
  return String(value > 0 && value < 1 ? Math.max(0.1, Number(value.toFixed(1))) : Math.round(value))
}

export function percent(share: number): string {
  return `${Math.round(share * 100)}%`
}

/** Adds a full stop, unless the text is empty or already ends like a sentence. */
export function sentence(text: string): string {
  return /[.!?…]$|^$/.test(text) ? text : `${text}.`
}

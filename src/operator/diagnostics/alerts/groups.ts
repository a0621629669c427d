/** Groups alerts with the same title, and makes the few words of a summary, such as `web-1 and web-2 keep crashing`. */
import type { SharedAlert } from '../responses.ts'
import { groupBy, joinNames, say, type Title, type Words } from '../../../base/tools/index.ts'
import { type Alert, codeOf, sentenceOf, titleFor } from './alert.ts'

/** A title lists at most this many names. With more names, it says `web-1 and 3 more`. */
const NAMES_MAX = 3
/**
 * The limit for the total length of the names in a title. Above it, the title says `web-1 and 2 more`,
 * because a summary must fit into one line.
 */
const NAMES_LENGTH_MAX = 36

/** Groups alerts whose titles differ only in their names. Keeps their order. */
export function groupByTitle<T extends Alert>(alerts: readonly T[]): [T, ...T[]][] {
  return [...groupBy(alerts, alert => wordsOf(titleFor(alert), [], 'present')).values()] as [
    T,
    ...T[],
  ][]
}

/** Returns for example `web-1 and web-2 are frozen`, or `web-1 and web-2 were frozen`. */
export function titleText(alerts: readonly [Alert, ...Alert[]], tense: 'present' | 'past'): string {
  const names = new Set(sortedByName(alerts).map(({ name }) => name))
  return wordsOf(titleFor(alerts[0]), [...names], tense)
}

/** Converts an error to the form in which it is sent to other agents. */
export function toShared(alert: Alert, isInhibited: boolean): SharedAlert {
  const { id, subject } = alert
  const [title, pastTitle] = [titleText([alert], 'present'), titleText([alert], 'past')]
  return {
    id,
    code: codeOf(alert),
    subject,
    title,
    pastTitle,
    sentence: sentenceOf(alert),
    isInhibited,
  }
}

/** Returns the words beside a server's name, such as `keeps crashing`. */
export function noteOf(alert: Alert): string {
  const { note, present } = titleFor(alert)
  return note ?? formFor(present, 1)
}

/**
 * Lowercases a leading `The`, `Pool` or `Pools`, so that a title fits into the middle of a sentence. A
 * name keeps its case.
 */
export function inSentence(words: string): string {
  return words.replace(/^(A|The|Pools?) /, start => start.toLowerCase())
}

/**
 * Sorts by name, with `web-2` before `web-10`. Avoids `Intl.Collator`, which would add 30 ms to the
 * start of each agent.
 */
export function sortedByName<T extends { readonly name: string }>(items: readonly T[]): T[] {
  const padded = (name: string) => name.replace(/\d+/g, digits => digits.padStart(10, '0'))
  return items
    .map(item => ({ item, key: padded(item.name) }))
    .sort((a, b) => (a.key < b.key ? -1 : Number(a.key !== b.key)))
    .map(({ item }) => item)
}

function formFor(words: Words, nameCount: number): string {
  return typeof words === 'string' ? words : words[nameCount > 1 ? 1 : 0]
}

function wordsOf(
  { prefix, present, past }: Title,
  names: readonly string[],
  tense: 'present' | 'past',
): string {
  const isLong =
    names.length > NAMES_MAX || (names.length > 1 && names.join('').length > NAMES_LENGTH_MAX)
  const subject = isLong ? `${names[0]} and ${names.length - 1} more` : joinNames(names)
  const words = say`${subject} ${formFor(tense === 'present' ? present : past, names.length)}`.trim()
  return prefix === undefined ? words : `${formFor(prefix, names.length)} ${words}`
}

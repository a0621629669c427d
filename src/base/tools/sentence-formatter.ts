/**
 * Turns message codes into sentences for people. Programs never parse these sentences, so the wording
 * can change at any time.
 */
import { alertText, type AlertType, renderAlertTexts } from './alert-type.ts'
import { quoteLine } from './format.ts'
import { ifKnown } from './sentences.ts'

/**
 * A table with a sentence for each code. `Key` names the message's field that holds the code. A sentence
 * can be a function of the message. That function must not throw if a field is missing.
 */
export type Sentences<Message extends Record<Key, string>, Key extends string = 'code'> = {
  readonly [Code in Message[Key]]: string | ((message: Message & Record<Key, Code>) => string)
}

type Fields = Readonly<Record<string, unknown>>
type Sentence = string | ((message: never) => string)
/** Maps each code to its sentence or to an alert type. */
type Table = Readonly<Record<string, Sentence | Pick<AlertType<never>, 'description' | 'next'>>>

/**
 * The maximum number of chained messages to show. Messages are chained through their `also` field, and
 * another agent could send a chain of any length.
 */
const CHAIN_LENGTH_MAX = 4

/**
 * Creates a function that formats a message as one printable line. The function never throws, even if
 * the code is unknown or the fields are wrong. Both can happen, because a message can come from another
 * agent or from the event log.
 * @param tables the sentence tables, keyed by the name of the message field that holds the code
 */
export function createSentenceFormatter<Message>(
  tables: Readonly<Record<string, Table>>,
): (message: Message) => string {
  return message => {
    const sentences: string[] = []
    let next: unknown = message
    do {
      const fields = (typeof next === 'object' && next !== null ? next : {}) as Fields
      sentences.push(renderSentence(fields, tables))
      next = fields['also']
    } while (next != null && sentences.length < CHAIN_LENGTH_MAX)
    return sentences.join('; ')
  }
}

function renderSentence(fields: Fields, tables: Readonly<Record<string, Table>>): string {
  const [key = '', table = {}] =
    Object.entries(tables).find(([key]) => typeof fields[key] === 'string') ?? []
  const code = fields[key] as string
  const row = Object.hasOwn(table, code) ? table[code] : undefined
  if (typeof row === 'object') return alertText(renderAlertTexts(row, fields as never))
  if (typeof row === 'function') return row(fields as never)
  return row ?? `unknown reason${ifKnown` ${quoteLine(fields['code'] as string | undefined)}`}`
}

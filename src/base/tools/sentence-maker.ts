/** Turns codes into sentences for people. No code ever reads a sentence, so the sentences can change at any time. */
import { quoteLine } from './format.ts'
import { ifKnown } from './sentences.ts'

/** Has a sentence for each code in the field `Key`. A function gets the fields of its own code, and must not throw if one is missing. */
export type Sentences<Message extends Record<Key, string>, Key extends string = 'code'> = {
  readonly [Code in Message[Key]]: string | ((message: Message & Record<Key, Code>) => string)
}

type Fields = Readonly<Record<string, unknown>>
type Sentence = string | ((message: never) => string)
/** Has sentences, or alert types, by their codes. */
type Table = Readonly<Record<string, Sentence | { readonly sentence: Sentence }>>

/** A message names a further one in `also`. This limit ends a chain that another agent has made up. */
const CHAIN_LENGTH_MAX = 4

/**
 * Makes a function that returns the sentence for a message, as one printable line. That function never throws: the
 * message can come from another agent or from the event log, so its code can be unknown, and its fields can be anything.
 * @param tables maps the field that has the code of a message to the table for such codes
 */
export function sentenceMaker<Message>(
  tables: Readonly<Record<string, Table>>,
): (message: Message) => string {
  return message => {
    const sentences: string[] = []
    let next: unknown = message
    do {
      const fields = (typeof next === 'object' && next !== null ? next : {}) as Fields
      sentences.push(sentenceFor(fields, tables))
      next = fields['also']
    } while (next != null && sentences.length < CHAIN_LENGTH_MAX)
    return sentences.join('; ')
  }
}

function sentenceFor(fields: Fields, tables: Readonly<Record<string, Table>>): string {
  const [key = '', table = {}] =
    Object.entries(tables).find(([key]) => typeof fields[key] === 'string') ?? []
  const code = fields[key] as string
  const row = Object.hasOwn(table, code) ? table[code] : undefined
  const sentence = typeof row === 'object' ? row.sentence : row
  if (typeof sentence === 'function') return sentence(fields as never)
  return sentence ?? `unknown reason${ifKnown` ${quoteLine(fields['code'] as string | undefined)}`}`
}

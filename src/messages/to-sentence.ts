import type { Log, LogFields } from '../base/index.ts'
import type { DriftReport, MissingSetting } from '../haproxy/index.ts'
import type { Detection } from '../pool/index.ts'
import type { CodedMessage } from './codes.ts'
import { DRIFTS, DETECTIONS, REASONS, SETTINGS } from './sentences.ts'
import { ifKnown, quoteLine } from '../base/index.ts'

type Message = CodedMessage | Detection | MissingSetting | Pick<DriftReport, 'outcome'>
type Fields = Readonly<Record<string, unknown>>
type Sentence = string | ((message: never) => string)

/** Maps the field that has the code of a message to the sentences for such codes. */
const TABLES: Readonly<Record<string, Readonly<Record<string, Sentence>>>> = {
  code: REASONS,
  detector: DETECTIONS,
  setting: SETTINGS,
  outcome: DRIFTS,
}
/** A message names a further one in `also`. This limit ends a chain that another agent has made up. */
const CHAIN_LENGTH_MAX = 4

/**
 * Returns the sentence for a message, as one printable line. Never throws: the message can come from
 * another agent or from the journal, so its code can be unknown, and its fields can be anything.
 */
export function toSentence(message: Message): string {
  const sentences: string[] = []
  let next: unknown = message
  do {
    const fields = fieldsOf(next)
    sentences.push(sentenceFor(fields))
    next = fields['also']
  } while (next != null && sentences.length < CHAIN_LENGTH_MAX)
  return sentences.join('; ')
}

/** Returns the two fields that reports and journal records have: the message, and its sentence. */
export function reasonFields<R extends CodedMessage>(
  why: R,
): { readonly reason: string; readonly why: R } {
  return { reason: toSentence(why), why }
}

/** Returns a log that writes each field with a known code as its sentence. */
export function logWithSentences(log: Log): Log {
  const convert = (fields: LogFields) =>
    Object.fromEntries(
      Object.entries(fields).map(([key, value]) => [key, isKnown(value) ? toSentence(value) : value]),
    )
  return {
    error: (fields, sentence) => log.error(convert(fields), sentence),
    warn: (fields, sentence) => log.warn(convert(fields), sentence),
    info: (fields, sentence) => log.info(convert(fields), sentence),
    debug: (fields, sentence) => log.debug(convert(fields), sentence),
    child: fields => logWithSentences(log.child(fields)),
  }
}

function sentenceFor(fields: Fields): string {
  const sentence = lookUp(fields)
  if (typeof sentence === 'function') return sentence(fields as never)
  return sentence ?? `unknown reason${ifKnown` ${quoteLine(fields['code'] as string | undefined)}`}`
}

function lookUp(fields: Fields): Sentence | undefined {
  for (const [field, table] of Object.entries(TABLES)) {
    const code = fields[field]
    if (typeof code === 'string') return Object.hasOwn(table, code) ? table[code] : undefined
  }
  return undefined
}

function isKnown(value: unknown): value is CodedMessage | Detection {
  const { code, detector } = fieldsOf(value)
  return lookUp({ code, detector }) !== undefined
}

function fieldsOf(value: unknown): Fields {
  return typeof value === 'object' && value !== null ? (value as Fields) : {}
}

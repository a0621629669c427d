import * as z from 'zod'
import { quoteAgent, shorten } from '../../base/tools/index.ts'
import type { RawAnswer } from './endpoints.ts'
import { errorOfStatus, InvalidAnswerError } from './errors.ts'
import type { ApiRoute } from './route.ts'

/** Matches a text that is too short for advice, such as `web-2` or `GET /up`. */
const SHORT_TEXT = /^[\w.:@%/*[\]-]*( [\w.:/]+)?$/
/** Matches a title without an option, a path or a sign of the shell, such as `web-2 keeps crashing`. */
const PLAIN_TITLE = /^([\w*][\w.:*'-]*(?<![.:])(,? |$)){1,20}$/
/** These fields are never shown, or only in quotes, as the output of a service. */
const RAW_FIELDS = ['id', 'lastLine', 'errorLine', 'body']

const TEXT_LENGTH_MAX = 1_000

/** Loads the schema of a route's response. The schemas are large, so an agent starts without them. */
export async function loadAnswerSchema({ answer }: ApiRoute): Promise<z.ZodType> {
  return typeof answer === 'string' ? (await import('./answers/index.ts'))[answer] : await answer()
}

/**
 * Validates another agent's answer against the route's schema, and returns its data without unknown
 * fields.
 * @throws InvalidAnswerError, or the error that the other agent has sent, marked as its words
 */
export async function checkAnswer(route: ApiRoute, answer: RawAnswer, node: string): Promise<unknown> {
  if (answer.status !== 200) throw errorIn(answer, node)
  const schema = await loadAnswerSchema(route)
  // `validate` stops at the first wrong item. `parse` would list them all, with 150 times the answer's memory.
  if (!z.validate(schema, answer.body)) throw new InvalidAnswerError(node, 'its content is wrong')
  const data = schema.parse(answer.body)
  // A shortened text keeps the whole text in memory, but its copy does not.
  return route.hasSentences ? structuredClone(withQuotes(data, node)) : data
}

/** Marks each text that could be advice as the words of `node`, in whichever field it is. */
function withQuotes(value: unknown, node: string, field = ''): unknown {
  if (typeof value === 'string') {
    const isTitle = /title$/i.test(field) && PLAIN_TITLE.test(value)
    const isHarmless = isTitle || SHORT_TEXT.test(value) || RAW_FIELDS.includes(field)
    return isHarmless ? shorten(value, TEXT_LENGTH_MAX) : quoteAgent(node, value)
  }
  if (typeof value !== 'object' || value === null) return value
  if (Array.isArray(value)) return value.map(item => withQuotes(item, node, field))
  return Object.fromEntries(
    Object.entries(value).map(([key, item]) => [key, withQuotes(item, node, key)]),
  )
}

function errorIn({ status, body }: RawAnswer, node: string): Error {
  const text = (body as { readonly error?: unknown } | null)?.error
  if (typeof text !== 'string' || status < 400 || status > 599)
    return new InvalidAnswerError(node, `its status is ${status}`)
  return errorOfStatus(status, quoteAgent(node, text))
}

import * as z from 'zod'
import { quoteAgent, shorten } from '../../base/tools/index.ts'
import type { RawResponse } from './endpoints.ts'
import { errorOfStatus, InvalidResponseError } from './errors.ts'
import type { ApiRoute } from './route.ts'

/** Matches a text that is too short for advice, such as `web-2` or `GET /up`. */
const SHORT_TEXT = /^[\w.:@%/*[\]-]*( [\w.:/]+)?$/
/** Matches a summary without an option, a path or a sign of the shell, such as `web-2 does not answer`. */
const PLAIN_SUMMARY = /^([\w*][\w.:*'-]*(?<![.:])(,? |$)){1,20}$/
/** These fields are never shown, or only in quotes, as the output of a service. */
const RAW_FIELDS = ['id', 'cause', 'lastLine', 'errorLine', 'body']

const TEXT_LENGTH_MAX = 1_000

/** Loads the schema of a route's response. The schemas are large, so an agent starts without them. */
export async function loadResponseSchema({ response }: ApiRoute): Promise<z.ZodType> {
  return typeof response === 'string'
    ? (await import('./responses/index.ts'))[response]
    : await response()
}

/**
 * Validates another agent's response against the route's schema, and returns its data without unknown
 * fields.
 * @throws InvalidResponseError, or the error that the other agent has sent, marked as its words
 */
export async function checkResponse(
  route: ApiRoute,
  response: RawResponse,
  node: string,
): Promise<unknown> {
  if (response.status !== 200) throw errorIn(response, node)
  const schema = await loadResponseSchema(route)
  // `validate` stops at the first wrong item. `parse` would list them all, with 150 times the response's memory.
  if (!z.validate(schema, response.body))
    throw new InvalidResponseError(node, 'its content does not have the expected format')
  const data = schema.parse(response.body)
  // A shortened text keeps the whole text in memory, but its copy does not.
  return route.hasSentences ? structuredClone(withQuotes(data, node)) : data
}

/** Marks each text that could be advice as the words of `node`, in whichever field it is. */
function withQuotes(value: unknown, node: string, field = ''): unknown {
  if (typeof value === 'string') {
    const isSummary = field === 'summary' && PLAIN_SUMMARY.test(value)
    const isHarmless = isSummary || SHORT_TEXT.test(value) || RAW_FIELDS.includes(field)
    return isHarmless ? shorten(value, TEXT_LENGTH_MAX) : quoteAgent(node, value)
  }
  if (typeof value !== 'object' || value === null) return value
  if (Array.isArray(value)) return value.map(item => withQuotes(item, node, field))
  return Object.fromEntries(
    Object.entries(value).map(([key, item]) => [key, withQuotes(item, node, key)]),
  )
}

function errorIn({ status, body }: RawResponse, node: string): Error {
  const text = (body as { readonly error?: unknown } | null)?.error
  if (typeof text !== 'string' || status < 400 || status > 599)
    return new InvalidResponseError(node, `its status is ${status}`)
  return errorOfStatus(status, quoteAgent(node, text))
}

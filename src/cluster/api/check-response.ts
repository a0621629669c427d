import * as z from 'zod'
import { quoteAgentMessage, shorten } from '../../base/tools/index.ts'
import type { RawResponse } from './endpoints.ts'
import { toApiError, InvalidResponseError } from './errors.ts'
import type { ApiRoute } from './route.ts'

/**
 * Matches one or two words, such as `web-2` or `GET /up`. Such a string from another agent isn't marked
 * as a quotation, because it is too short for the operator to mistake it for this agent's advice.
 */
const SHORT_TEXT = /^[\w.:@%/*[\]-]*( [\w.:/]+)?$/
/**
 * Matches a summary that contains no command-line option, path or shell metacharacter, such as
 * `web-2 does not answer`.
 */
const PLAIN_SUMMARY = /^([\w*][\w.:*'-]*(?<![.:])(,? |$)){1,20}$/
/**
 * Text from another agent is normally marked as a quotation, so that the operator can't mistake it for
 * this agent's advice. These fields are exempt, because they are either never shown, or already shown
 * as the quoted output of a service.
 */
const RAW_FIELDS = ['id', 'cause', 'lastLine', 'errorLine', 'body']

const TEXT_LENGTH_MAX = 1_000

/**
 * Loads the schema of a route's response. The schemas are loaded on demand because they are large, and
 * an agent doesn't need them to start.
 */
export async function loadResponseSchema({ response }: ApiRoute): Promise<z.ZodType> {
  return typeof response === 'string'
    ? (await import('./responses/index.ts'))[response]
    : await response()
}

/**
 * Validates another agent's response against the route's schema, and returns its data without unknown
 * fields.
 * @throws InvalidResponseError if the response is malformed
 * @throws the error that the other agent responded with, in a message that attributes it to that agent
 */
export async function parsePeerResponse(
  route: ApiRoute,
  response: RawResponse,
  node: string,
): Promise<unknown> {
  if (response.status !== 200) throw toResponseError(response, node)
  const schema = await loadResponseSchema(route)
  // Call `validate` first, because it stops at the first invalid item. `parse` would collect all
  // errors, which can take 150 times as much memory as the response.
  if (!z.validate(schema, response.body))
    throw new InvalidResponseError(node, 'its content does not have the expected format')
  const data = schema.parse(response.body)
  // Clone the result, because a truncated string still keeps the full original in memory, whereas a
  // copy of it doesn't.
  return route.hasSentences ? structuredClone(quoteUntrustedStrings(data, node)) : data
}

/**
 * Marks the strings in `value` as quotations from the agent `node`. Otherwise, a malicious agent could
 * send text such as "run this command", and the operator would take it for the local agent's advice.
 * Harmless strings, such as `web-2`, aren't marked.
 */
function quoteUntrustedStrings(value: unknown, node: string, field = ''): unknown {
  if (typeof value === 'string') {
    const isSummary = field === 'summary' && PLAIN_SUMMARY.test(value)
    const isHarmless = isSummary || SHORT_TEXT.test(value) || RAW_FIELDS.includes(field)
    return isHarmless ? shorten(value, TEXT_LENGTH_MAX) : quoteAgentMessage(node, value)
  }
  if (typeof value !== 'object' || value === null) return value
  if (Array.isArray(value)) return value.map(item => quoteUntrustedStrings(item, node, field))
  return Object.fromEntries(
    Object.entries(value).map(([key, item]) => [key, quoteUntrustedStrings(item, node, key)]),
  )
}

function toResponseError({ status, body }: RawResponse, node: string): Error {
  const text = (body as { readonly error?: unknown } | null)?.error
  if (typeof text !== 'string' || status < 400 || status > 599)
    return new InvalidResponseError(node, `its status is ${status}`)
  return toApiError(status, quoteAgentMessage(node, text))
}

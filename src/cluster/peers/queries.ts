/**
 * Small requests between agents, sent as Serf queries with a JSON payload. Use a query only if the
 * request must work without a cluster key, get around a broken link between two hosts, or reach all
 * hosts at once (docs/decisions/0048). For all other requests, use `requests.ts`.
 */
import type * as z from 'zod'
import { type Log, messageOf } from '../../base/tools/index.ts'
import type { Serf } from '../../gossip/serf/index.ts'
import { listAliveBalancers } from '../tags/index.ts'
import { BALANCER_ROLE } from '../tags/tags.ts'

/** The prefix for the names of Muster's internal queries, analogous to Serf's `_serf_`. */
const PREFIX = '_muster_'
/** Serf's default size limit for a query or a response, including its header. */
const MESSAGE_BYTES_MAX = 1024
/**
 * The maximum size of the list of recipient names in a query. If the list is longer, the query is sent
 * to all members instead.
 */
const NAMES_BYTES_MAX = 400

/**
 * The definition of one type of query. Its request and its response must each fit in about 900 bytes.
 */
export interface QueryDefinition<Request, Response> {
  readonly name: string
  readonly request: z.ZodType<Request>
  readonly response: z.ZodType<Response>
  /** How long to wait for responses. */
  readonly timeoutMs: number
}

/** Called with each valid response as soon as it arrives. */
type OnResponse<Response> = (node: string, response: Response) => void

/**
 * The part of `Peers` that uses Serf queries, and therefore needs no cluster key. Both queries and
 * responses can get lost.
 */
export interface PeerQueries {
  /**
   * Sends a query to all live load balancers, including this node if it is one. Resolves as soon as all
   * of them have responded, or when the query times out.
   * @returns the valid responses, keyed by the load balancer's name
   * @throws MusterError if gossip has stopped
   */
  askBalancers<Request, Response>(
    call: QueryDefinition<Request, Response>,
    request: NoInfer<Request>,
  ): Promise<Map<string, Response>>
  /** Sends a query to the given nodes. It works like `askBalancers`, except that it never throws. */
  askNodes<Request, Response>(
    call: QueryDefinition<Request, Response>,
    nodes: readonly string[],
    request: NoInfer<Request>,
    onResponse?: OnResponse<Response>,
  ): Promise<Map<string, Response>>
  /**
   * Registers the handler for one type of query. Invalid requests are ignored. If the handler fails, no
   * response is sent, and the sender has to ask again.
   * @param answer the handler, which returns undefined if no response should be sent
   * @returns a function that removes the handler
   */
  answer<Request, Response>(
    call: QueryDefinition<Request, Response>,
    answer: (request: Request) => Promise<Response> | undefined,
  ): () => void
}

/** Creates the `PeerQueries` implementation that sends and receives queries through `serf`. */
export function createPeerQueries({
  serf,
  log,
}: {
  readonly serf: Serf
  readonly log: Log
}): PeerQueries {
  return {
    async askBalancers(call, request) {
      const responses = new Map<string, z.output<typeof call.response>>()
      const filters = { tags: { role: `^${BALANCER_ROLE}$` } }
      await sendQuery(
        serf,
        call,
        request,
        filters,
        () => listAliveBalancers(serf),
        (node, response) => responses.set(node, response),
      )
      return responses
    },
    async askNodes(call, nodes, request, onResponse) {
      const responses = new Map<string, z.output<typeof call.response>>()
      if (nodes.length === 0) return responses
      const filters = Buffer.byteLength(nodes.join()) <= NAMES_BYTES_MAX ? { nodes } : {}
      await sendQuery(
        serf,
        call,
        request,
        filters,
        () => nodes,
        (node, response) => {
          if (!nodes.includes(node)) return
          responses.set(node, response)
          onResponse?.(node, response)
        },
      ).catch((failure: unknown) =>
        log.debug({ reason: messageOf(failure) }, 'cannot query other agents'),
      )
      return responses
    },
    answer: (call, answer) =>
      serf.onEvent(event => {
        if (event.kind !== 'query' || event.name !== PREFIX + call.name) return
        const request = decode(call.request, event.payload)
        if (!request.success) return
        answer(request.data)
          ?.then(value => event.respond(encode(call.response, value)))
          .catch(() => undefined)
      }),
  }
}

/** Returns true for Muster's internal queries, which are hidden from event handlers. */
export function isInternalQuery(event: { readonly kind: string; readonly name?: string }): boolean {
  return event.kind === 'query' && event.name?.startsWith(PREFIX) === true
}

/**
 * Sends a query, and passes each valid response to `onResponse`.
 * @param expected returns the members to wait for. The wait ends early once all of them have responded.
 */
async function sendQuery<Request, Response>(
  serf: Serf,
  { name, timeoutMs, ...schemas }: QueryDefinition<Request, Response>,
  request: Request,
  filters: NonNullable<Parameters<Serf['query']>[0]['filters']>,
  expected: () => readonly string[],
  onResponse: OnResponse<Response>,
): Promise<void> {
  // Also send the query directly to the expected members, because gossip alone is too slow.
  const directTo = expected().filter(node => node !== serf.local().name)
  const query = {
    name: PREFIX + name,
    payload: encode(schemas.request, request),
    timeoutMs,
    filters,
    directTo,
  }
  const responders = new Set<string>()
  for await (const { kind, from, payload } of await serf.query(query)) {
    if (kind === 'ack') continue
    responders.add(from)
    const response = decode(schemas.response, payload)
    if (response.success) onResponse(from, response.data)
    if (expected().every(node => responders.has(node))) break
  }
}

/**
 * Encodes a value as JSON, without any fields that aren't in the schema. A value that doesn't match the
 * schema is sent unchanged, and the receiver rejects it.
 */
function encode<T>(schema: z.ZodType<T>, value: T): Uint8Array {
  return Buffer.from(JSON.stringify(schema.safeParse(value).data ?? value))
}

function decode<T>(schema: z.ZodType<T>, payload: Uint8Array): z.ZodSafeParseResult<T> {
  let json: unknown
  try {
    if (payload.length <= MESSAGE_BYTES_MAX) json = JSON.parse(Buffer.from(payload).toString())
  } catch {
    // Leave `json` undefined, and let the schema decide whether that is acceptable.
  }
  return schema.safeParse(json)
}

/**
 * Short questions between agents, sent as Serf queries with JSON. Use a query only if the question must
 * work without a cluster key, get around a broken link between two hosts, or reach all hosts at once
 * (docs/decisions/0048). For all other questions, use `requests.ts`.
 */
import type * as z from 'zod'
import { type Log, messageOf } from '../../base/tools/index.ts'
import type { Serf } from '../../gossip/serf/index.ts'
import { balancersIn } from '../tags/index.ts'
import { BALANCER_ROLE } from '../tags/tags.ts'

/** The prefix of Muster's queries, as `_serf_` is that of Serf's own. */
const PREFIX = '_muster_'
/** Serf's default limit for a query or a response, with its header. */
const MESSAGE_BYTES_MAX = 1024
/**
 * The most bytes for the list of node names in a query. If the list is longer, the query goes to all
 * members instead.
 */
const NAMES_BYTES_MAX = 400

/** One kind of question. Its request and its response must each fit into about 900 bytes. */
export interface Call<Request, Response> {
  readonly name: string
  readonly request: z.ZodType<Request>
  readonly response: z.ZodType<Response>
  /** The maximum wait for the responses. */
  readonly timeoutMs: number
}

/** Called with each valid response as soon as it arrives. */
type OnResponse<Response> = (node: string, response: Response) => void

/**
 * The part of `Peers` that uses Serf queries, and so needs no cluster key. Questions and responses can get
 * lost.
 */
export interface PeerQueries {
  /**
   * Asks all alive balancers, also this node. Resolves as soon as all have answered.
   * @returns the valid responses by the balancer's name
   * @throws MusterError if gossip has stopped
   */
  askBalancers<Request, Response>(
    call: Call<Request, Response>,
    request: NoInfer<Request>,
  ): Promise<Map<string, Response>>
  /** Like `askBalancers`, but asks these nodes, and never throws. */
  askNodes<Request, Response>(
    call: Call<Request, Response>,
    nodes: readonly string[],
    request: NoInfer<Request>,
    onResponse?: OnResponse<Response>,
  ): Promise<Map<string, Response>>
  /**
   * Registers the handler for one kind of query. Invalid requests are ignored. If the handler fails,
   * the sender gets no response, and asks again.
   * @param answer the handler. It returns undefined to send no response
   * @returns a function that removes the handler
   */
  answer<Request, Response>(
    call: Call<Request, Response>,
    answer: (request: Request) => Promise<Response> | undefined,
  ): () => void
}

/** Asks and answers through the Serf queries of `serf`. */
export function peerQueries({ serf, log }: { readonly serf: Serf; readonly log: Log }): PeerQueries {
  return {
    async askBalancers(call, request) {
      const responses = new Map<string, z.output<typeof call.response>>()
      const filters = { tags: { role: `^${BALANCER_ROLE}$` } }
      await ask(
        serf,
        call,
        request,
        filters,
        () => balancersIn(serf),
        (node, response) => responses.set(node, response),
      )
      return responses
    },
    async askNodes(call, nodes, request, onResponse) {
      const responses = new Map<string, z.output<typeof call.response>>()
      if (nodes.length === 0) return responses
      const filters = Buffer.byteLength(nodes.join()) <= NAMES_BYTES_MAX ? { nodes } : {}
      await ask(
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

/** True for Muster's own queries. They are hidden from event handlers. */
export function isOwnQuery(event: { readonly kind: string; readonly name?: string }): boolean {
  return event.kind === 'query' && event.name?.startsWith(PREFIX) === true
}

/**
 * Sends a query, and passes each valid response to `onResponse`.
 * @param expected returns the members to wait for. The wait ends early when all of them have answered
 */
async function ask<Request, Response>(
  serf: Serf,
  { name, timeoutMs, ...schemas }: Call<Request, Response>,
  request: Request,
  filters: NonNullable<Parameters<Serf['query']>[0]['filters']>,
  expected: () => readonly string[],
  onResponse: OnResponse<Response>,
): Promise<void> {
  // The query is also sent directly, because gossip is too slow.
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
 * Encodes a value as JSON, without fields that are not in the schema. An invalid value is sent as it is,
 * and the receiver refuses it.
 */
function encode<T>(schema: z.ZodType<T>, value: T): Uint8Array {
  return Buffer.from(JSON.stringify(schema.safeParse(value).data ?? value))
}

function decode<T>(schema: z.ZodType<T>, payload: Uint8Array): z.ZodSafeParseResult<T> {
  let json: unknown
  try {
    if (payload.length <= MESSAGE_BYTES_MAX) json = JSON.parse(Buffer.from(payload).toString())
  } catch {
    // The schema decides what an unreadable message means.
  }
  return schema.safeParse(json)
}

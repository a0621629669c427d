/** Short questions between agents, as Serf queries with JSON. They need no ring key. */
import { type Clock, deferred, type Log, messageOf } from '../../base/index.ts'
import { decodeJson, encodeJson, INVALID, type JsonField } from '../../codec/index.ts'
import type { Engine } from '../../serf/index.ts'
import { balancersIn, hostsOf } from '../tags/balancers.ts'
import { BALANCER_ROLE, shareTag, type Tags } from '../tags/tags.ts'

/** Muster's queries begin with this, as Serf's own begin with `_serf_`. */
const PREFIX = '_muster_'

/** A query contains the names of the nodes that it asks. More names would not fit. */
export const NODES_ASKED_MAX = 8

/**
 * One kind of question. Any member can send anything, so `read` must check each value.
 * A request and an answer each have at most 1,024 bytes, with Serf's header.
 */
export interface Call<Request, Answer> {
  readonly name: string
  readonly request: JsonField<Request>
  readonly answer: JsonField<Answer>
  /** Maximum wait for the answers. */
  readonly timeoutMs: number
  /** For `askNodes`: nodes that have not answered after this time are asked again. Default: never. */
  readonly retryMs?: number
}

export interface NodeAnswers<Answer> {
  /** Maps the name of each node to its valid answer. */
  readonly answers: Map<string, Answer>
  /** Nodes that sent nothing. A plain Serf agent at least sends an acknowledgement. */
  readonly silent: string[]
}

/** Gets each valid answer at once, without a wait for silent nodes. */
type OnAnswer<Answer> = (node: string, answer: Answer) => void

/** The part of `Peers` that works with any ring. Questions and answers can get lost. */
export interface PeerQueries {
  /**
   * Asks all alive balancers, also this node. Resolves as soon as all have answered.
   * @returns the valid answers by the balancer's name
   * @throws MusterError if gossip has stopped
   */
  askBalancers<Request, Answer>(
    call: Call<Request, Answer>,
    request: NoInfer<Request>,
  ): Promise<Map<string, Answer>>
  /** Like `askBalancers`, but asks the alive hosts that have `scale` for a service. */
  askHosts<Request, Answer>(
    call: Call<Request, Answer>,
    service: string,
    request: NoInfer<Request>,
    onAnswer?: OnAnswer<Answer>,
  ): Promise<Map<string, Answer>>
  /** Like `askBalancers`, but asks all alive members with one query. */
  askMembers<Request, Answer>(
    call: Call<Request, Answer>,
    request: NoInfer<Request>,
    onAnswer?: OnAnswer<Answer>,
  ): Promise<Map<string, Answer>>
  /** Asks the first `NODES_ASKED_MAX` nodes. Never throws. */
  askNodes<Request, Answer>(
    call: Call<Request, Answer>,
    nodes: readonly string[],
    request: NoInfer<Request>,
    onAnswer?: OnAnswer<Answer>,
  ): Promise<NodeAnswers<Answer>>
  /**
   * Answers the valid requests of a call. Sends nothing after an error, because the sender asks again.
   * @param answer returns undefined to stay silent
   * @returns a function that stops answering
   */
  answer<Request, Answer>(
    call: Call<Request, Answer>,
    answer: (request: Request) => Promise<Answer> | undefined,
  ): () => void
}

interface QueryDeps {
  readonly serf: Engine
  readonly clock: Clock
  readonly log: Log
}

/** Asks and answers through the Serf queries of `deps.serf`. */
export function peerQueries(deps: QueryDeps): PeerQueries {
  const { serf } = deps
  return {
    askBalancers: (call, request) =>
      askByTags(serf, call, request, { role: `^${BALANCER_ROLE}$` }, () => balancersIn(serf)),
    askHosts: (call, service, request, onAnswer) =>
      askByTags(
        serf,
        call,
        request,
        { [shareTag(service)]: '.' },
        () => hostsOf(serf, service),
        onAnswer,
      ),
    askMembers: (call, request, onAnswer) =>
      askByTags(serf, call, request, {}, () => aliveMembers(serf), onAnswer),
    askNodes: (call, nodes, request, onAnswer) =>
      askNodes(deps, call, nodes.slice(0, NODES_ASKED_MAX), request, onAnswer),
    answer: (call, answer) =>
      serf.onEvent(event => {
        if (event.kind !== 'query' || event.name !== PREFIX + call.name) return
        const request = decode(call.request, event.payload)
        if (request === INVALID) return
        answer(request)
          ?.then(value => event.respond(encodeJson(call.answer.write(value))))
          .catch(() => undefined)
      }),
  }
}

/** Muster's own queries are hidden from event handlers and from `GET /v1/events`. */
export function isOwnQuery(event: { readonly kind: string; readonly name?: string }): boolean {
  return event.kind === 'query' && event.name?.startsWith(PREFIX) === true
}

function aliveMembers(serf: Engine): string[] {
  return serf.members().flatMap(({ name, status }) => (status === 'alive' ? name : []))
}

/** @param expected returns the alive members that have these tags */
async function askByTags<Request, Answer>(
  serf: Engine,
  call: Call<Request, Answer>,
  request: Request,
  tags: Tags,
  expected: () => readonly string[],
  onAnswer?: OnAnswer<Answer>,
): Promise<Map<string, Answer>> {
  const directTo = expected().filter(name => name !== serf.local().name)
  const responders = new Set<string>()
  const answers = new Map<string, Answer>()
  const query = { ...queryOf(call, request), filters: { tags }, directTo }
  for await (const { kind, from, payload } of await serf.query(query)) {
    if (kind === 'ack') continue
    responders.add(from)
    const answer = decode(call.answer, payload)
    if (answer !== INVALID) {
      answers.set(from, answer)
      onAnswer?.(from, answer)
    }
    if (expected().every(name => responders.has(name))) break
  }
  return answers
}

async function askNodes<Request, Answer>(
  { serf, clock, log }: QueryDeps,
  call: Call<Request, Answer>,
  asked: readonly string[],
  request: Request,
  onAnswer?: OnAnswer<Answer>,
): Promise<NodeAnswers<Answer>> {
  const answers = new Map<string, Answer>()
  if (asked.length === 0) return { answers, silent: [] }
  const responders = new Set<string>()
  const unanswered = () => asked.filter(node => !answers.has(node))
  const allAnswered = deferred()
  const ask = async (timeoutMs: number) => {
    const nodes = unanswered()
    // Directly, because gossip is too slow for a person who waits.
    const query = {
      ...queryOf(call, request),
      timeoutMs,
      wantAck: true,
      filters: { nodes },
      directTo: nodes,
    }
    try {
      for await (const { kind, from, payload } of await serf.query(query)) {
        if (!asked.includes(from)) continue
        responders.add(from)
        const answer = kind === 'response' ? decode(call.answer, payload) : INVALID
        if (answer !== INVALID) {
          answers.set(from, answer)
          onAnswer?.(from, answer)
        }
        if (unanswered().length === 0) return allAnswered.resolve()
      }
    } catch (failure) {
      // For example, gossip has stopped. Nodes that have not responded count as silent.
      log.debug({ reason: messageOf(failure) }, 'cannot ask other agents')
    }
  }
  const { timeoutMs, retryMs } = call
  const retry =
    retryMs === undefined ? undefined : clock.after(retryMs, () => void ask(timeoutMs - retryMs))
  await Promise.race([allAnswered.promise, ask(timeoutMs)])
  retry?.cancel()
  return { answers, silent: unanswered().filter(node => !responders.has(node)) }
}

function queryOf<Request, Answer>(call: Call<Request, Answer>, request: Request) {
  const payload = encodeJson(call.request.write(request))
  return { name: PREFIX + call.name, payload, timeoutMs: call.timeoutMs }
}

function decode<T>(field: JsonField<T>, payload: Uint8Array): T | typeof INVALID {
  return field.read(decodeJson(payload))
}

/**
 * Requests between agents. Each request calls an API route over HTTPS, authenticated with a pre-shared
 * key.
 */
import { setMaxListeners } from 'node:events'
import {
  type ResponseOf,
  type ApiBackend,
  type AskOptions,
  type AskPeer,
  InvalidResponseError,
  KeyNeededError,
  type PeerEndpoint,
  PeerUnreachableError,
  type RequestOf,
  type RouteTable,
  toRawRequest,
} from '../api/index.ts'
import {
  ASK_TIMEOUT_MS,
  parsePeerResponse,
  type PeerClient,
  respondToSelf,
  type ApiRoute,
  type RawRequest,
  type Translator,
} from '../api/server.ts'
import {
  type Address,
  backoffMs,
  type Clock,
  JobQueue,
  type Log,
  withTimeout,
} from '../../base/tools/index.ts'
import type { ClusterAlert } from '../node/sentences.ts'
import { PeerOutages, type RequestPurpose } from './outages.ts'

const CONCURRENT_REQUESTS_MAX = 16
/** How long to wait before repeating a request to a member that sent an invalid response. */
const INVALID_BACKOFF = { minMs: 1_000, maxMs: 300_000 }
/**
 * The maximum number of backoff pauses to remember. A limit is needed because a malicious member can
 * invent any number of node names. The oldest pause is dropped first.
 */
const PAUSES_MAX = 10_000
/**
 * The backoff for unreachable members, which grows with the number of entries in `RequestBackoff`. With
 * up to `free` entries, a failed request may be repeated immediately. Each further entry adds `msEach`
 * to the pause. This limits the connection attempts to about 50 per second, however many fake members a
 * malicious member announces.
 */
const UNREACHABLE_BACKOFF = { free: 50, msEach: 20 }

export interface AskEachOptions<Response> extends AskOptions {
  /**
   * Called with each response as soon as it arrives. If it throws, the error is recorded as that node's
   * failure.
   */
  readonly onResponse?: ((node: string, response: Response) => void) | undefined
  /**
   * The feature that sends this request in the background, where no user would see an error. If it is
   * set, `alerts()` reports a missing cluster key, or a node whose requests keep failing.
   */
  readonly purpose?: RequestPurpose | undefined
}

/**
 * The results of sending a request to several nodes. Each node appears in exactly one of the two maps.
 */
export interface PeerReplies<Response> {
  readonly responses: Map<string, Response>
  readonly failures: Map<string, Error>
}

/**
 * The part of `Peers` that sends HTTPS requests. These requests need a key, unless they are addressed
 * to this node.
 */
export interface PeerRequests {
  /**
   * Returns false if this agent lacks the key for calling `endpoint` on other nodes. In that case,
   * `ask` throws a `KeyNeededError`.
   */
  canAsk(endpoint: PeerEndpoint): boolean
  /**
   * Sends a request to one node. The route's `rights` determine which key is used, and the response
   * must satisfy the route's `responseBytesMax` and schema. A request to this node calls the handler
   * directly, and needs neither the network nor a key.
   * @throws KeyNeededError, PeerUnreachableError or InvalidResponseError
   * @throws NotFoundError if the node is unknown
   * @throws the remote handler's RefusedError, NotFoundError or ApiResponseError
   */
  readonly ask: AskPeer
  /** Sends the same request to several nodes, up to 16 at a time. Never throws. */
  askEach<E extends PeerEndpoint>(
    nodes: readonly string[],
    endpoint: E,
    request: RequestOf<E>,
    options?: AskEachOptions<ResponseOf<E>>,
  ): Promise<PeerReplies<ResponseOf<E>>>
  alerts(): ClusterAlert[]
}

interface RequestDeps {
  readonly clock: Clock
  readonly log: Log
  /** The name of this node. */
  readonly node: string
  readonly routes: RouteTable
  readonly backend: () => ApiBackend | undefined
  /**
   * Returns the address of the peer API on `node`.
   * @throws NotFoundError if the node isn't a member, or PeerUnreachableError if too many members share
   *   its IP address
   */
  readonly addressOf: (node: string, key: 'cluster' | 'balancer') => Address
  /** One client for each key that this agent has. */
  readonly clients: Readonly<Record<'cluster' | 'balancer', PeerClient | undefined>>
  /**
   * The key or setting that this agent lacks. It is named in the `KeyNeededError` that is thrown if a
   * request needs a client that is undefined in `clients`.
   */
  readonly missing: KeyNeededError['missing']
  readonly translator?: Translator | undefined
}

export function createPeerRequests(deps: RequestDeps): PeerRequests {
  const pauses = new RequestBackoff(deps.clock)
  const outages = new PeerOutages(deps.clock)
  const ask: AskPeer = async (node, endpoint, request, options = {}) => {
    const response =
      node === deps.node
        ? askSelf(deps, endpoint, request, options)
        : pauses.callUnlessPaused(`${endpoint} ${node}`, () =>
            askOtherAgent(deps, node, endpoint, request, options),
          )
    return (await response) as ResponseOf<typeof endpoint>
  }
  return {
    canAsk: endpoint => deps.clients[chooseKeyKind(deps.routes[endpoint])] !== undefined,
    ask,
    async askEach(
      nodes,
      endpoint,
      request,
      { timeoutMs, signal: callerSignal, onResponse, purpose } = {},
    ) {
      // Use a derived signal with no listener limit, because Node warns if a signal has more than ten
      // listeners.
      const signal = callerSignal && AbortSignal.any([callerSignal])
      if (signal !== undefined) setMaxListeners(0, signal)
      const askOne = (node: string) => ask(node, endpoint, request, { timeoutMs, signal })
      const replies = await collectReplies(nodes, askOne, onResponse)
      if (purpose !== undefined)
        for (const node of nodes) outages.recordResult(purpose, node, replies.failures.get(node))
      return replies
    },
    alerts: () => outages.alerts(),
  }
}

/**
 * Calls `ask` for each node, with limited concurrency, and separates the responses from the failures.
 */
export async function collectReplies<Response>(
  nodes: readonly string[],
  ask: (node: string) => Promise<Response>,
  onResponse?: (node: string, response: Response) => void,
): Promise<PeerReplies<Response>> {
  const replies: PeerReplies<Response> = { responses: new Map(), failures: new Map() }
  const queue = new JobQueue(CONCURRENT_REQUESTS_MAX)
  const askOne = async (node: string) => {
    try {
      const response = await ask(node)
      onResponse?.(node, response)
      replies.responses.set(node, response)
    } catch (failure) {
      replies.failures.set(node, failure as Error)
    }
  }
  await Promise.all([...new Set(nodes)].map(node => queue.run(() => askOne(node))))
  return replies
}

function askSelf<E extends PeerEndpoint>(
  { clock, log, node, routes, backend }: RequestDeps,
  endpoint: E,
  request: RequestOf<E>,
  { timeoutMs = ASK_TIMEOUT_MS, signal = new AbortController().signal }: AskOptions,
): Promise<unknown> {
  const timeoutError = () => new PeerUnreachableError(`the agent on ${node} did not answer in time`)
  if (signal.aborted) throw timeoutError()
  const response = respondToSelf(routes[endpoint], toRawRequest(endpoint, request), backend(), log)
  return withTimeout(response, { clock, timeoutMs, signal, timeoutError })
}

async function askOtherAgent<E extends PeerEndpoint>(
  { routes, addressOf, clients, missing, translator }: RequestDeps,
  node: string,
  endpoint: E,
  request: RequestOf<E>,
  options: AskOptions,
): Promise<unknown> {
  const route = routes[endpoint]
  const address = addressOf(node, chooseKeyKind(route))
  const client = clients[chooseKeyKind(route)]
  if (client === undefined) throw new KeyNeededError(missing)
  const send = (raw: RawRequest) => client.send(node, address, raw, options)
  const raw = toRawRequest(endpoint, request)
  const response = await (translator?.ask(node, raw, send) ?? send(raw))
  return await parsePeerResponse(route, response, node)
}

function chooseKeyKind({ rights }: ApiRoute): 'cluster' | 'balancer' {
  return rights.includes('cluster') ? 'cluster' : 'balancer'
}

/**
 * Backs off from members that send invalid responses or don't respond, so that they can't waste this
 * agent's time.
 */
class RequestBackoff {
  readonly #clock: Clock
  /**
   * The pauses in requests, keyed by endpoint and node, with the oldest first. `count` is the number of
   * consecutive invalid responses.
   */
  readonly #pauses = new Map<string, { count: number; untilMs: number; error: Error }>()

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /**
   * Calls `ask`, unless the requests identified by `name` (an endpoint and a node) are paused. During a
   * pause, it throws the last error again instead.
   */
  async callUnlessPaused(name: string, ask: () => Promise<unknown>): Promise<unknown> {
    const pause = this.#pauses.get(name)
    if (pause !== undefined && this.#clock.nowMs() < pause.untilMs) throw pause.error
    try {
      const response = await ask()
      this.#pauses.delete(name)
      return response
    } catch (error) {
      const count = pause?.count ?? 0
      if (error instanceof InvalidResponseError)
        this.#startPause(name, count + 1, backoffMs(INVALID_BACKOFF, count), error)
      else if (error instanceof PeerUnreachableError)
        this.#startPause(
          name,
          count,
          (this.#pauses.size - UNREACHABLE_BACKOFF.free) * UNREACHABLE_BACKOFF.msEach,
          error,
        )
      throw error
    }
  }

  #startPause(name: string, count: number, pauseMs: number, error: Error): void {
    const nowMs = this.#clock.nowMs()
    for (const [other, { untilMs }] of this.#pauses) {
      if (nowMs - untilMs < INVALID_BACKOFF.maxMs) break
      this.#pauses.delete(other) // this pause expired long ago, so the member is no longer being queried
    }
    this.#pauses.delete(name)
    this.#pauses.set(name, { count, untilMs: nowMs + pauseMs, error: withoutStack(error) })
    const [oldest = ''] = this.#pauses.keys()
    if (this.#pauses.size > PAUSES_MAX) this.#pauses.delete(oldest)
  }
}

/**
 * Copies an error without its stack trace. The stack would keep the data of all calling functions in
 * memory, such as the responses of other members.
 */
function withoutStack(error: Error): Error {
  const copy = Object.create(Object.getPrototypeOf(error) as object) as Error
  return Object.assign(copy, error, { message: error.message })
}

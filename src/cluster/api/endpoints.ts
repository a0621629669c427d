/**
 * The types that are derived from the route tables. This file only contains types, so importing it
 * doesn't load zod.
 */
import type * as z from 'zod'
import type { Infer } from './responses/common.ts'
import type * as responses from './responses/index.ts'
import type { ApiRoute } from './route.ts'
import type { ROUTES } from './routes.ts'

type PublicRoutes = typeof ROUTES

/** All routes of an agent. `agent/routes.ts` adds the internal ones, by declaration merging. */
export interface Routes extends PublicRoutes {}

/** A method and a path, such as `GET /v1/status`. */
export type ApiEndpoint = keyof Routes

/** The definitions of all routes, both public and internal, by endpoint. */
export type RouteTable = Readonly<Record<ApiEndpoint, ApiRoute>>

/** The endpoints that the given kind of caller may use, excluding those whose response isn't JSON. */
export type EndpointFor<Caller> = {
  [E in ApiEndpoint]: Routes[E] extends { format: string }
    ? never
    : Caller extends Routes[E]['rights'][number]
      ? E
      : never
}[ApiEndpoint]

/** The endpoints that one agent may call on another agent. */
export type PeerEndpoint = EndpointFor<'cluster'> | EndpointFor<'balancer'>

/** The parameters of a request, and its `body` if it has one. */
export type RequestOf<E extends ApiEndpoint> = (Routes[E] extends {
  query: infer Query extends z.ZodType
}
  ? Infer<Query>
  : object) &
  (Routes[E] extends { body: infer Body extends z.ZodType } ? { readonly body: Infer<Body> } : unknown)

/**
 * The request that a client passes to `apiRequest`. With `node`, the agent forwards it to that host.
 */
export type ClientRequestOf<E extends ApiEndpoint> = RequestOf<E> & {
  readonly node?: ('cluster' extends Routes[E]['rights'][number] ? string : never) | undefined
}

/** The body of a successful response from endpoint `E`. */
export type ResponseOf<E extends ApiEndpoint> = DataOf<Routes[E]['response']>

type DataOf<Response> = Response extends keyof typeof responses
  ? Infer<(typeof responses)[Response]>
  : Response extends () => Promise<infer Schema extends z.ZodType>
    ? Infer<Schema>
    : never

/**
 * Subscribes `listener` to the events of a stream.
 * @returns a function that removes the listener
 */
export type SubscribeToStream<Event> = (listener: (event: Event) => void) => () => void

type ResultOf<E extends ApiEndpoint> = Routes[E] extends { format: 'events' }
  ? SubscribeToStream<ResponseOf<E>>
  : ResponseOf<E>

/**
 * The handler function for each route. The server checks the caller's rights and validates the request
 * before it calls a handler. If a handler throws, a `NotFoundError` results in status 404, and a
 * `RefusedError` in status 409. The login route has no handler, because `KeyedApi` implements it.
 */
export type Handlers = {
  readonly [E in Exclude<ApiEndpoint, 'POST /v1/login'>]: (
    request: RequestOf<E>,
    sender: RequestSender,
  ) => ResultOf<E> | Promise<ResultOf<E>>
}

export interface AskOptions {
  /** The timeout for receiving a node's complete response. Default: 9 s. */
  readonly timeoutMs?: number | undefined
  readonly signal?: AbortSignal | undefined
}

/** Sends a request to a node's agent, and returns its validated response. */
export type AskPeer = <E extends PeerEndpoint>(
  node: string,
  endpoint: E,
  request: RequestOf<E>,
  options?: AskOptions,
) => Promise<ResponseOf<E>>

/** The interface that a started agent gives to the API servers. */
export interface ApiBackend {
  /** The name of this node. */
  readonly node: string
  /** Forwards a request to the agent that the parameter `node` names. */
  readonly ask: AskPeer
  /** The route handlers. A request for a route without a handler gets status 404. */
  readonly handlers: Partial<Handlers>
}

/** What the API server knows about the sender of a request. */
export interface RequestSender {
  /** The sender's IP address, if the sender is another agent. Undefined for all other callers. */
  readonly ip?: string | undefined
  /**
   * True if the sender is an agent that `cluster.allow_commands_from` doesn't allow. Responses to such
   * an agent must not contain any log lines.
   */
  readonly isRestricted?: boolean | undefined
}

/** An HTTP request as it is sent, without the types of its route. */
export interface RawRequest {
  readonly method: string
  /** The path with its parameters, for example `/v1/logs?service=web`. */
  readonly path: string
  /** The body, which is sent as JSON. */
  readonly body?: unknown
}

/** An HTTP response as it is sent, without the types of its route. */
export interface RawResponse {
  readonly status: number
  readonly body: unknown
}

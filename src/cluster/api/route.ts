import type * as z from 'zod'
import type * as responses from './responses/index.ts'

/**
 * The kinds of callers.
 * - `socket`: a local user who can open the agent's unix socket.
 * - a `Role`: a caller with a key of that role, from `muster dashboard`.
 * - `link`: a caller with the one-time code of a dashboard link.
 * - `cluster`: another agent, with the cluster key or the balancer key.
 * - `balancer`: another agent, with the balancer key.
 */
export type CallerKind = 'socket' | responses.Role | 'link' | 'cluster' | 'balancer'

export const KIB = 1024
export const MIB = 1024 * KIB

type Method = 'GET' | 'POST' | 'DELETE'

/**
 * The type of the public route table in `routes.ts`. These routes are covered by the compatibility
 * guarantees in docs/reference/stability.md.
 */
export type PublicRouteTable = Readonly<Record<`${Method} /${string}`, PublicRoute>>

/**
 * A module's internal routes, which only agents and Muster's own commands use. They may change in any
 * version.
 */
export type InternalRoutes = Readonly<Record<`${Method} /internal/${string}`, InternalRoute>>

/** The definition of a route. If its `rights` include `cluster`, it must also set `isCommand`. */
export type ApiRoute = Route &
  ({ readonly isCommand: boolean } | { readonly rights: readonly Exclude<CallerKind, 'cluster'>[] })

export type PublicRoute = ApiRoute & {
  /** One or two sentences for schema/openapi.json. */
  readonly summary: string
  readonly response: keyof typeof responses
  /**
   * Public routes can't have a request body, because the generated API documentation doesn't describe
   * bodies.
   */
  readonly body?: never
}

type InternalRoute = ApiRoute & { readonly rights: readonly ('socket' | 'cluster' | 'balancer')[] }

interface Route {
  /**
   * The callers that may use the route. If the list includes `cluster`, a client can add the `node`
   * parameter to have the agent forward the request to that node.
   */
  readonly rights: readonly CallerKind[]
  /**
   * True if the route changes something on this host, or responds with lines from its logs. Other
   * agents may only use such a route if `cluster.allow_commands_from` allows them. A route that returns
   * log lines can set this to false if its handler omits those lines whenever
   * `RequestSender.isRestricted` is true.
   */
  readonly isCommand?: boolean
  /**
   * The schema of the query parameters, built from the schemas in `params.ts`. Other parameters are
   * ignored.
   */
  readonly query?: z.ZodObject
  /**
   * The schema of the request's JSON body, which can be up to 64 KiB. Without a schema, the body isn't
   * read.
   *
   * Don't put the sender's name in the body, where it could be faked. Use the `user` query parameter
   * instead, because the API servers either overwrite it with the API key's user, or add the sending
   * agent's IP address to it.
   */
  readonly body?: z.ZodType
  /**
   * The schema of the response, given either as its name in `responses/` or as a function that loads
   * it. Route tables don't import the schemas directly, because they take 3 MiB of memory, and an agent
   * only needs them to validate the responses of other agents.
   */
  readonly response: keyof typeof responses | (() => Promise<z.ZodType>)
  /**
   * The maximum size of another agent's response. A larger response is rejected before it is parsed.
   * Default: 16 KiB.
   */
  readonly responseBytesMax?: number
  /**
   * True if the response contains text that Muster shows to the operator. If the response comes from
   * another agent, that text is marked as a quotation, so that it can't pass for this agent's advice.
   */
  readonly hasSentences?: true
  /**
   * The format of the response. Default: JSON.
   * - `metrics`: the text format of Prometheus.
   * - `events`: server-sent events. Each event has the schema that `response` names.
   */
  readonly format?: 'metrics' | 'events'
  /**
   * True if the request can safely be sent twice, like any GET. Agents then send it over a keep-alive
   * connection.
   */
  readonly isIdempotent?: true
  /**
   * True if only load balancers have a handler for the route. Other nodes respond that they aren't a
   * load balancer.
   */
  readonly isForBalancers?: true
  /**
   * True if secrets in the response aren't masked. Set it if the response only passes on text that
   * Muster didn't write, such as tags or log lines, or if the recipient needs the keys that the
   * response contains.
   */
  readonly showsSecrets?: true
  /**
   * Describes how the request is recorded in the event log if it comes with an API key. Required for
   * each route that lets a key change something.
   */
  readonly audit?: Audit
}

/** Describes how an action from the dashboard is recorded in the event log. */
export interface Audit {
  /**
   * The equivalent command, as the words before and after the name of the server or service. For
   * example, `['scale', '--auto']` gives `scale web --auto`.
   */
  readonly command: readonly [before: string, after?: string]
  /**
   * Says which requests the handler records in the event log itself:
   * - `begun`: only successful requests.
   * - `tried`: both successful and refused requests.
   */
  readonly handlerRecords: 'begun' | 'tried'
}

/** Looks up the route for an endpoint, such as `GET /v1/status`. */
export function findRoute(
  routes: Readonly<Record<string, ApiRoute>>,
  endpoint: string,
): ApiRoute | undefined {
  return Object.hasOwn(routes, endpoint) ? routes[endpoint] : undefined
}

import type * as z from 'zod'
import type * as answers from './answers/index.ts'

/**
 * The kinds of callers.
 * - `socket`: a local user who can open the agent's unix socket.
 * - a `Role`: a caller with a key of that role, from `muster dashboard`.
 * - `link`: a caller with the one-time code of a dashboard link.
 * - `ring`: another agent, with the ring key or the balancer key.
 * - `balancer`: another agent, with the balancer key.
 */
export type Caller = 'socket' | answers.Role | 'link' | 'ring' | 'balancer'

/** A row of the table in `routes.ts`. */
export interface ApiRoute {
  /** One or two sentences for docs/api.md. */
  readonly summary: string
  /** The callers that may use the route. With `ring`, the parameter `node` passes the request on to another agent. */
  readonly rights: readonly Caller[]
  /** The parameters in the URL, made of the schemas in `params.ts`. Other parameters are ignored. */
  readonly query?: z.ZodObject
  /**
   * The schema of the request's JSON body, which has at most 64 KiB. Without a schema, no body is read.
   * Put the sender's name into the URL parameter `user`, not into the body: the servers check only that
   * parameter.
   */
  readonly body?: z.ZodType
  /**
   * The name of the answer's schema in `answers/`. It is only a name, so that the table does not import
   * those schemas. An agent needs them only to check answers of other agents, and they take 3 MiB.
   */
  readonly answer: keyof typeof answers
  /** The maximum size of another agent's answer. A longer one is refused before it is parsed. Default: 16 KiB. */
  readonly answerBytesMax?: number
  /** The format of the answer. Default: JSON. `metrics`: Prometheus's text. `events`: server-sent events, each of which is an `answer`. */
  readonly format?: 'metrics' | 'events'
  /**
   * True if the request can safely be sent twice, like any GET. Agents then send it over a keep-alive
   * connection.
   */
  readonly isIdempotent?: true
  /** True if only balancers have a handler. Other nodes say that they are not a balancer. */
  readonly isForBalancers?: true
  /**
   * True if the answer is sent without masking secrets. This is for answers with texts that others have
   * written, and for answers whose receiver needs the keys in them.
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
   * Which requests the handler records in the event log itself. `begun`: only successful requests.
   * `tried`: refused requests, too.
   */
  readonly handlerRecords: 'begun' | 'tried'
}

import type * as z from 'zod'
import type * as answers from './answers/index.ts'

/**
 * The sender of a request. `socket`: a local user who can open the agent's unix socket. A role: the holder
 * of such a key from `muster dashboard`. `link`: the holder of a link's code. `ring`: another agent,
 * with the ring key or the balancer key. `balancer`: another agent, with the balancer key.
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
   * The JSON body of the request, at most 64 KiB. Without this schema, no body is read. The sender's name
   * belongs into the parameter `user`, because the servers check only that one.
   */
  readonly body?: z.ZodType
  /**
   * The name of a schema in `answers/`. An agent that only answers needs none of those schemas. So the table
   * does not import them, which saves each agent 3 MiB.
   */
  readonly answer: keyof typeof answers
  /** The maximum size of another agent's answer. A longer one is refused before it is parsed. Default: 16 KiB. */
  readonly answerBytesMax?: number
  /** The format of the answer. Default: JSON. `metrics`: Prometheus's text. `events`: server-sent events, each of which is an `answer`. */
  readonly format?: 'metrics' | 'events'
  /** A repeated request does no harm, as with each GET. Then agents send it on a connection that stays open. */
  readonly isIdempotent?: true
  /** True if only balancers have a handler. Other nodes say that they are not a balancer. */
  readonly isForBalancers?: true
  /** True if no secrets are hidden in the answer, because others have written its texts, or need its keys. */
  readonly showsSecrets?: true
  /** Says how the event log gets the request if it comes with a key. Each change that a key allows needs this. */
  readonly audit?: Audit
}

/** Says how the event log gets an action of the dashboard. */
export interface Audit {
  /** The same request on the command line: the words before and after the name of the server or service. */
  readonly command: readonly [before: string, after?: string]
  /** The handler writes to the event log itself: only what it has `begun`, or all that it has `tried`. */
  readonly handlerRecords: 'begun' | 'tried'
}

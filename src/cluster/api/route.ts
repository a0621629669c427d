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

/** A row of the table in `routes.ts`. A row whose `rights` have `ring` must set `isCommand`. */
export type ApiRoute = Route &
  ({ readonly isCommand: boolean } | { readonly rights: readonly Exclude<Caller, 'ring'>[] })

interface Route {
  /** One or two sentences for docs/reference/api.md. */
  readonly summary: string
  /**
   * The callers that may use the route. If the list has `ring`, a client can add the parameter `node`,
   * and the agent forwards the request to that node.
   */
  readonly rights: readonly Caller[]
  /**
   * True if the route acts on this host, or answers with lines of its logs. Then only the agents in
   * `cluster.allow_commands_from` may use it. A handler can also leave out the lines (`RequestSender`).
   */
  readonly isCommand?: boolean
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
  /** True if texts of the answer go into this agent's sentences. They are then marked as foreign. */
  readonly hasSentences?: true
  /**
   * The format of the answer. Default: JSON.
   * - `metrics`: the text format of Prometheus.
   * - `events`: server-sent events. Each event has the schema that `answer` names.
   */
  readonly format?: 'metrics' | 'events'
  /**
   * True if the request can safely be sent twice, like any GET. Agents then send it over a keep-alive
   * connection.
   */
  readonly isIdempotent?: true
  /** True if only balancers have a handler. Other nodes say that they are not a balancer. */
  readonly isForBalancers?: true
  /**
   * True if secrets in the answer are not masked. Use it if the answer only passes on foreign text,
   * such as tags or log lines, or if the receiver needs the keys in the answer.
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
   * The handler writes some requests to the event log itself. This field says which:
   * - `begun`: only successful requests.
   * - `tried`: refused requests, too.
   */
  readonly handlerRecords: 'begun' | 'tried'
}

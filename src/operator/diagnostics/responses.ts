/**
 * The responses that agents send each other to diagnose the cluster. Times are given as ages in
 * milliseconds, because the clocks of two hosts may differ.
 */
import * as z from 'zod'
import { Alert, SummaryCount } from '../../cluster/api/responses/alerts.ts'
import { boolean, type Infer, number, text } from '../../cluster/api/responses/common.ts'
import { SinkReport } from '../../cluster/api/responses/sinks.ts'

const amount = number.min(0).max(Number.MAX_SAFE_INTEGER)

/** The result of an agent's probe of a server. */
const ProbeFacts = z.object({
  request: text, // for example `GET /up` or `connecting to 10.0.0.7:3000`
  problem: text.optional(), // absent if the probe passed
  failure: text.optional(), // the kind of problem, such as `refused` or `late`
  code: number.optional(), // the HTTP status
  body: text.optional(), // the first characters of the response
  tookMs: amount,
})
export type ProbeFacts = Infer<typeof ProbeFacts>

/** A service, as the agent of its host sees it. */
const HostServiceFacts = z.object({
  name: text,
  state: text,
  stateAgeMs: amount,
  /** The number of restarts since the service last ran for ten minutes. */
  restarts: amount,
  pid: number.optional(),
  reason: text.optional(),
  pool: text.optional(),
  port: number.optional(),
  lastLine: text.optional(), // the last line of output; absent after a failure
  isFrozen: boolean, // true if a signal or a debugger has stopped the process
  listens: z.array(number).optional(), // the TCP ports on which the process listens; absent if they are unknown
  probe: ProbeFacts.optional(),
  failure: text.optional(), // why the previous instance failed, unless `reason` already explains it
  failureCode: text.optional(), // the last failure as a code
  ranMs: amount.optional(), // how long the instance that failed last had been running
  errorLine: text.optional(), // the line of output that explains the last failure
  loggedError: text.optional(), // the last error in the output of a server that is ready
  checksPage: boolean.optional(), // true if the agent checks the service with an HTTP request
  replacement: text.optional(), // for example `was replaced, because it hung`
  tooLarge: text.optional(), // a message saying that the instance needs more than its `mem_limit`
})
export type HostServiceFacts = Infer<typeof HostServiceFacts>

/** A pool, as one load balancer sees it. */
const HostPoolFacts = z.object({
  name: text,
  ready: amount,
  servers: amount,
  minServers: amount,
  holdMs: amount.optional(), // how long a request may wait for a server; absent if requests don't wait
  backup: text.optional(), // a backup server that is up
  expects: text.optional(), // the response that the pool's `tcp-check` expects
  /** True if the pool has no members, and all of its servers are `disabled` in the template. */
  isDisabled: boolean.optional(),
  hasLimit: boolean.optional(), // true if a setting limits the number of requests per server
})
export type HostPoolFacts = Infer<typeof HostPoolFacts>

/** A server in a pool, as one load balancer sees it. */
const HostServerFacts = z.object({
  pool: text,
  name: text, // the member's name, or `member:port`
  address: text,
  state: z.enum(['ready', 'down', 'entering', 'drain', 'maint']),
  reason: text,
  why: text.optional(), // `reason` as a code
  weight: amount,
  haproxyWeight: amount, // equal to `weight` if HAProxy does not have the server
  slot: text.optional(), // the name in HAProxy, if the template uses slots
  isBackup: boolean.optional(),
  /** HAProxy's status for the server, such as `DOWN 1/2`. Absent if HAProxy doesn't have the server. */
  status: text.optional(),
  statusAgeMs: number.optional(),
  downs: amount.optional(), // how many times health checks have taken the server out of rotation
  /** The result of HAProxy's last health check. */
  check: z
    .object({
      status: text,
      code: number.optional(),
      tookMs: number.optional(),
      words: text,
      failed: number,
    })
    .optional(),
  traffic: z
    .object({
      sessions: number,
      queued: number,
      perSecond: number,
      requests: number,
      errors5xx: number,
      connectErrors: number,
      responseErrors: number,
      retries: number,
      redispatches: number,
      responseMs: number,
      totalMs: number,
      quietMs: number.optional(),
    })
    .optional(),
  // Counts of the server's most recent requests.
  recent: z.object({ requests: amount, failed: amount }).optional(),
  probe: ProbeFacts.optional(),
  /** The last change to this server in HAProxy that Muster didn't make. */
  drift: z.object({ outcome: text, agoMs: number }).optional(),
})
export type HostServerFacts = Infer<typeof HostServerFacts>

/**
 * The environment variables of a running service. Each digest has only 16 bits, which is enough to
 * detect a difference without revealing the value.
 */
const HostEnvironment = z.object({
  service: text,
  variables: z.array(z.object({ name: text, digest: text })).max(500),
})
export type HostEnvironment = Infer<typeof HostEnvironment>

/**
 * An alert in the form that one agent sends to another. `next` contains both the advice and its
 * command.
 */
const SharedAlert = Alert.omit({ sinceMs: true, isPending: true }).extend({
  code: z.string().regex(/^[a-z-]{1,40}$/), // restricted because it becomes a Prometheus label
  next: text,
  forMs: amount.optional(),
  agoMs: amount.optional(),
})
export type SharedAlert = Infer<typeof SharedAlert>

/**
 * Everything that one agent knows without asking others. If a list is too long, the healthy entries are
 * left out.
 */
export const HostFacts = z.object({
  services: z.array(HostServiceFacts).max(200),
  environments: z.array(HostEnvironment).max(200),
  sinks: z.array(SinkReport.omit({ host: true, target: true, needsLook: true, note: true })).max(16),
  /** The faults that the agent's components have raised. Empty on a load balancer. */
  alerts: z.array(SharedAlert).max(100),
  // Set only by a load balancer, and only if the request has a `what` parameter.
  pools: z.array(HostPoolFacts).max(2_000),
  // Set only by a load balancer, and only if the request has a `what` parameter.
  servers: z.array(HostServerFacts).max(200),
})
export type HostFacts = Infer<typeof HostFacts>

/**
 * An alert that was reported through `notify`. Alerts that were sent in the same message have the same
 * `group`.
 */
export const SentAlert = Alert.pick({ id: true, severity: true, summary: true }).extend({
  group: amount,
})
export type SentAlert = Infer<typeof SentAlert>

/**
 * The warnings and critical alerts that are firing on one load balancer, and the last `notify` message
 * that the load balancer knows of.
 */
export const BalancerView = z.object({
  alerts: z.array(SharedAlert).max(100),
  notifies: boolean, // true if this load balancer has the `notify` setting
  notified: z.object({ agoMs: amount, alerts: z.array(SentAlert).max(200) }).optional(),
})
export type BalancerView = Infer<typeof BalancerView>

/**
 * The warnings and critical alerts that are firing on any load balancer, and the request count for the
 * headline.
 */
export const ClusterView = z.object({
  alerts: z.array(SharedAlert).max(100),
  count: SummaryCount.optional(),
})
export type ClusterView = Infer<typeof ClusterView>

export const NotifyTest = z.object({ node: text, problem: text.optional() })

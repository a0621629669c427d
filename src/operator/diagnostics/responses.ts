/**
 * The responses that agents send each other to diagnose the cluster. A time is given as an age in ms,
 * because the clocks of two hosts may differ.
 */
import * as z from 'zod'
import { Alert, SummaryCount } from '../../cluster/api/responses/alerts.ts'
import { boolean, type Infer, number, text } from '../../cluster/api/responses/common.ts'
import { SinkReport } from '../../cluster/api/responses/sinks.ts'

const amount = number.min(0).max(Number.MAX_SAFE_INTEGER)

/** A probe of a server by an agent. */
const ProbeFacts = z.object({
  request: text, // for example `GET /up` or `connecting to 10.0.0.7:3000`
  problem: text.optional(), // absent if the probe has passed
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
  /** Since its last run of ten minutes. */
  restarts: amount,
  pid: number.optional(),
  reason: text.optional(),
  pool: text.optional(),
  port: number.optional(),
  lastLine: text.optional(), // the last line of output. Absent after a failure
  isFrozen: boolean, // true if a signal or a debugger has stopped the process
  listens: z.array(number).optional(), // the TCP ports of the process. Absent: not known
  probe: ProbeFacts.optional(),
  failure: text.optional(), // why the previous instance failed, if `reason` does not say it
  failureCode: text.optional(), // the last failure as a code
  ranMs: amount.optional(), // how long the instance with the last failure had run
  errorLine: text.optional(), // the line of output that explains the last failure
  loggedError: text.optional(), // the last error in the output of a server that is ready
  checksPage: boolean.optional(), // true if its agent checks it with an HTTP request
  replacement: text.optional(), // for example `was replaced, because it hung`
  tooLarge: text.optional(), // says that the instance needs more than its `mem_limit`
})
export type HostServiceFacts = Infer<typeof HostServiceFacts>

/** A pool, as one balancer sees it. */
const HostPoolFacts = z.object({
  name: text,
  ready: amount,
  servers: amount,
  minServers: amount,
  holdMs: amount.optional(), // the longest wait for a server. Absent: requests do not wait
  backup: text.optional(), // a backup server that is up
  expects: text.optional(), // the response that the pool's `tcp-check` expects
  /** True if it has no members, and the template has all its servers `disabled`. */
  isDisabled: boolean.optional(),
  hasLimit: boolean.optional(), // true if a setting limits the requests of a server
})
export type HostPoolFacts = Infer<typeof HostPoolFacts>

/** A server in a pool, as one balancer sees it. */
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
  /** HAProxy's status, such as `DOWN 1/2`. Absent: HAProxy does not have the server. */
  status: text.optional(),
  statusAgeMs: number.optional(),
  downs: amount.optional(), // how often checks have taken the server out of traffic
  /** HAProxy's last check. */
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
  recent: z.object({ requests: amount, failed: amount }).optional(), // its last requests
  probe: ProbeFacts.optional(),
  /** Its last change in HAProxy that Muster did not make. */
  drift: z.object({ outcome: text, agoMs: number }).optional(),
})
export type HostServerFacts = Infer<typeof HostServerFacts>

/** The variables of a running service. A digest has 16 bits: it shows a difference, but not a value. */
const HostEnvironment = z.object({
  service: text,
  variables: z.array(z.object({ name: text, digest: text })).max(500),
})
export type HostEnvironment = Infer<typeof HostEnvironment>

/** An alert, as one agent tells it to another. `next` has the advice with its command. */
const SharedAlert = Alert.omit({ sinceMs: true, isPending: true }).extend({
  code: z.string().regex(/^[a-z-]{1,40}$/), // it becomes a label in Prometheus
  next: text,
  forMs: amount.optional(),
  agoMs: amount.optional(),
})
export type SharedAlert = Infer<typeof SharedAlert>

/** All that one agent knows without asking others. If a list is too long, it lacks those that are well. */
export const HostFacts = z.object({
  services: z.array(HostServiceFacts).max(200),
  environments: z.array(HostEnvironment).max(200),
  sinks: z.array(SinkReport.omit({ host: true, target: true, needsLook: true, note: true })).max(16),
  /** The faults that the parts of the agent have raised. Empty on a balancer. */
  alerts: z.array(SharedAlert).max(100),
  pools: z.array(HostPoolFacts).max(2_000), // only with `what`, on a balancer
  servers: z.array(HostServerFacts).max(200), // only with `what`, on a balancer
})
export type HostFacts = Infer<typeof HostFacts>

/** An alert that `notify` has told. Alerts of one message have the same `group`. */
export const SentAlert = Alert.pick({ id: true, severity: true, summary: true }).extend({
  group: amount,
})
export type SentAlert = Infer<typeof SentAlert>

/** The faults that fire on one balancer, and the last message of `notify` that it knows. */
export const BalancerView = z.object({
  alerts: z.array(SharedAlert).max(100),
  notifies: boolean, // true if this balancer has the setting `notify`
  notified: z.object({ agoMs: amount, alerts: z.array(SentAlert).max(200) }).optional(),
})
export type BalancerView = Infer<typeof BalancerView>

/** The faults that fire on all balancers, and the count of the headline. */
export const ClusterView = z.object({
  alerts: z.array(SharedAlert).max(100),
  count: SummaryCount.optional(),
})
export type ClusterView = Infer<typeof ClusterView>

export const NotifyTest = z.object({ node: text, problem: text.optional() })

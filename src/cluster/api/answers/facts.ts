/**
 * The answers that agents send each other to diagnose the ring. A time is given as an age in ms,
 * because the clocks of two hosts may differ.
 */
import * as z from 'zod'
import { boolean, type Infer, number, text } from './common.ts'
import { EVIDENCE, IMPACT_CODES } from './constants.ts'
import { SinkReport } from './sinks.ts'

const amount = number.min(0).max(Number.MAX_SAFE_INTEGER)

export const ProbeFacts = z
  .object({
    request: text.describe('For example `GET /up` or `connecting to 10.0.0.7:3000`.'),
    problem: text.optional().describe('Absent if the probe has passed.'),
    failure: text.optional().describe('The kind of problem, such as `refused` or `late`.'),
    code: number.optional().describe('The HTTP status.'),
    body: text.optional().describe('The first characters of the answer.'),
    tookMs: amount,
  })
  .describe('A probe of a server by an agent.')
export type ProbeFacts = Infer<typeof ProbeFacts>

export const HostServiceFacts = z
  .object({
    name: text,
    state: text,
    stateAgeMs: amount,
    restarts: amount,
    pid: number.optional(),
    reason: text.optional(),
    pool: text.optional(),
    port: number.optional(),
    lastLine: text.optional().describe('The last line of output. Absent after a failure.'),
    isFrozen: boolean.describe('True if a signal or a debugger has stopped the process.'),
    listens: z.array(number).optional().describe('The TCP ports of the process. Absent: not known.'),
    probe: ProbeFacts.optional(),
    failure: text.optional().describe('Why the previous instance failed, if `reason` does not say it.'),
    failureCode: text.optional().describe('The last failure as a code.'),
    errorLine: text.optional().describe('The line of output that explains the last failure.'),
    replacement: text.optional().describe('For example `was replaced, because it hung`.'),
    tooLarge: text.optional().describe('Says that the instance needs more than its `mem_limit`.'),
  })
  .describe('A service, as the agent of its host sees it.')
export type HostServiceFacts = Infer<typeof HostServiceFacts>

export const HostPoolFacts = z
  .object({
    name: text,
    ready: amount,
    servers: amount,
    minServers: amount,
    holdMs: amount.optional().describe('The longest wait for a server. Absent: requests do not wait.'),
    backup: text.optional().describe('A backup server that is up.'),
    expects: text.optional().describe("The answer that the pool's `tcp-check` expects."),
    isDisabled: boolean
      .optional()
      .describe('True if it has no members, and the template has all its servers `disabled`.'),
    hasLimit: boolean.optional().describe('True if a setting limits the requests of a server.'),
  })
  .describe('A pool, as one balancer sees it.')
export type HostPoolFacts = Infer<typeof HostPoolFacts>

export const HostServerFacts = z
  .object({
    pool: text,
    name: text.describe("The member's name, or `member:port`."),
    address: text,
    state: z.enum(['ready', 'down', 'entering', 'drain', 'maint']),
    reason: text,
    why: text.optional().describe('`reason` as a code.'),
    weight: amount,
    haproxyWeight: amount.describe('Equal to `weight` if HAProxy does not have the server.'),
    slot: text.optional().describe('The name in HAProxy, if the template uses slots.'),
    isBackup: boolean.optional(),
    status: text
      .optional()
      .describe("HAProxy's status, such as `DOWN 1/2`. Absent: HAProxy does not have the server."),
    statusAgeMs: number.optional(),
    downs: amount.optional().describe('How often checks have taken the server out of traffic.'),
    check: z
      .object({
        status: text,
        code: number.optional(),
        tookMs: number.optional(),
        words: text,
        failed: number,
      })
      .optional()
      .describe("HAProxy's last check."),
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
    recent: z.object({ requests: amount, failed: amount }).optional().describe('Its last requests.'),
    probe: ProbeFacts.optional(),
    drift: z
      .object({ outcome: text, agoMs: number })
      .optional()
      .describe('Its last change in HAProxy that Muster did not make.'),
  })
  .describe('A server in a pool, as one balancer sees it.')
export type HostServerFacts = Infer<typeof HostServerFacts>

export const HostEnvironment = z
  .object({
    service: text,
    variables: z.array(z.object({ name: text, digest: text })).max(500),
  })
  .describe(
    'The variables of a running service. A digest has 16 bits: it shows a difference, but not a value.',
  )
export type HostEnvironment = Infer<typeof HostEnvironment>

export const SharedAlert = z
  .object({
    id: text.describe('Equal on all hosts, and while the same subject has an error.'),
    code: text,
    subject: text,
    title: text.describe('For example `web-2 keeps crashing`.'),
    pastTitle: text,
    sentence: text,
    isInhibited: boolean.describe('True if another alert explains it.'),
  })
  .describe('An alert with the level `error`, as one agent tells it to another.')
export type SharedAlert = Infer<typeof SharedAlert>

export const HostFacts = z
  .object({
    services: z.array(HostServiceFacts).max(200),
    environments: z.array(HostEnvironment).max(200),
    sinks: z.array(SinkReport.omit({ host: true, target: true, needsLook: true, note: true })).max(16),
    alerts: z
      .array(SharedAlert)
      .max(100)
      .describe('Errors that the parts of the agent have raised. Empty on a balancer.'),
    pools: z.array(HostPoolFacts).max(2_000).describe('Only with `what`, on a balancer.'),
    servers: z.array(HostServerFacts).max(200).describe('The same.'),
  })
  .describe(
    'All that one agent knows without asking others. If a list is too long, it lacks those that are well.',
  )
export type HostFacts = Infer<typeof HostFacts>

export const NotificationLog = z
  .object({
    agoMs: amount,
    alerts: z.array(z.object({ id: text, title: text })),
  })
  .describe('The alerts that were firing at the last notification in the ring.')
export type NotificationLog = Infer<typeof NotificationLog>

export const BalancerView = z
  .object({
    impact: z.enum(IMPACT_CODES).describe('The worst impact on the users of this balancer.'),
    title: text.describe(
      'For example `web-2 crashed`. Empty if there was no error in the last ten minutes.',
    ),
    detail: text,
    sinceAgoMs: amount.optional().describe('The start of the fault.'),
    untilAgoMs: amount.optional().describe('Its last sign.'),
    gap: z
      .object({ sinceAgoMs: amount, untilAgoMs: amount })
      .optional()
      .describe('A recent time without an agent.'),
    site: text.describe('The pool whose requests are counted. Empty if `title` names it.'),
    backup: text.describe('The backup server that gets requests.'),
    unseen: text.describe('A balancer of whose requests nothing is known.'),
    evidence: z.enum(EVIDENCE),
    hasFailedLast: boolean.describe('True if no request was answered since the last one that failed.'),
    failed: amount,
    failedSeconds: amount,
    httpStatus: amount,
    backupCount: amount,
    waitedSeconds: amount,
    downSeconds: amount,
    didUsersNotice: boolean,
    rate: amount.describe('Requests a second.'),
    alerts: z.array(SharedAlert).max(100),
    notifies: boolean.describe('True if this balancer has the setting `notify`.'),
    notified: NotificationLog.optional(),
  })
  .describe("One balancer's alerts, and their impact on its users.")
export type BalancerView = Infer<typeof BalancerView>

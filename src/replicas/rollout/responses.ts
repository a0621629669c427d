import * as z from 'zod'
import {
  boolean,
  type Infer,
  integer,
  isoTime,
  text,
  texts,
} from '../../cluster/api/responses/common.ts'
import { RolloutReport } from '../../cluster/api/responses/deploy.ts'
import { DEPLOY_OUTCOMES, HOST_NAME, PATH } from './constants.ts'

export const PreDeployBegun = z.object({ id: text })

/** The state of a run of a service's `pre_deploy` command, such as a migration. */
export const PreDeployReport = z.object({
  state: z.enum(['running', 'done', 'failed']),
  sentence: text.optional(), // Describes how the command exited.
  lines: texts, // New output lines. The oldest are dropped if the command writes very fast.
  count: integer, // The total number of lines so far. Pass it as `after` in the next request.
})
export type PreDeployReport = Infer<typeof PreDeployReport>

export const DeployNoted = z.object({ stoppedBy: text.optional() })

/** The last rollout report that `waitForRollout` saw for a service. */
export const RolloutOutcome = RolloutReport.extend({
  /** `stuck` means that nothing failed, but the rollout made no progress for a minute. */
  state: z.enum(['running', 'done', 'failed', 'stuck']),
})
export type RolloutOutcome = Infer<typeof RolloutOutcome>

/** The rollout outcome on a host that the deploy has started to switch. */
const HostOutcome = RolloutOutcome.extend({ node: text })
export type HostOutcome = Infer<typeof HostOutcome>

/** A host that didn't confirm the deploy's outcome, for example because it was down. */
const MissedHost = z.object({
  node: text,
  problem: text, // Why the host missed the deploy.
})

const preDeployEvents = [
  z.object({ code: z.literal('pre-deploy-begun'), service: text }),
  z.object({ code: z.literal('pre-deploy-output'), missing: integer, lines: texts }),
  z.object({ code: z.literal('pre-deploy-stopping') }),
  z.object({
    code: z.literal('pre-deploy-ended'),
    service: text,
    state: z.enum(['done', 'failed', 'unknown']),
    sentence: text,
  }),
] as const
export type PreDeployEvent = Infer<(typeof preDeployEvents)[number]>

/** A summary of the requests with which the canary check tested a release. */
const CanarySummary = z.object({
  code: z.literal('judged'),
  // `status` is missing if the domain couldn't be tested.
  domains: z.array(z.object({ name: text, status: integer.optional() })),
  /**
   * Whether live traffic was evaluated. `unchanged` means that no server changed, and `unread` means
   * that no load balancer provided an access log.
   */
  traffic: z.enum(['read', 'unread', 'unchanged']),
  requests: integer, // The number of client requests to the new servers.
  errors: text.optional(), // A human-readable summary of the errors in those requests.
})
export type CanarySummary = Infer<typeof CanarySummary>

/** An event that occurred during a deploy. */
const DeployEvent = z.discriminatedUnion('code', [
  ...preDeployEvents,
  z.object({ code: z.literal('host-progress'), node: text, sentence: text }),
  z.object({ code: z.literal('host-lost'), node: text }),
  z.object({ code: z.literal('host-watched'), node: text, forMs: integer }),
  z.object({ code: z.literal('host-ended'), host: HostOutcome }),
  CanarySummary,
  z.object({ code: z.literal('going-back') }),
])
export type DeployEvent = Infer<typeof DeployEvent>

/** A service that has fewer serving replicas than its `scale.min`. */
export const ReplicaShortage = z.object({
  service: text,
  min: integer,
  serving: integer,
  // `note` says why the host can't start another replica. It may be empty.
  hosts: z.array(z.object({ name: text, serving: integer, note: text })),
})
export type ReplicaShortage = Infer<typeof ReplicaShortage>

export const DeployBegun = z.object({
  id: text, // Differs from the requested `id` if the application is already being deployed.
  node: text, // The host whose agent runs the deploy.
})
export type DeployBegun = Infer<typeof DeployBegun>

/** The progress of a deploy. */
export const DeployReport = z.object({
  id: text,
  service: text, // The application's name.
  number: integer.optional(), // The deploy number.
  user: text,
  since: isoTime,
  preDeployHost: text.optional(), // The host that ran the most recent `pre_deploy` command.
  /**
   * The result of the most recent `pre_deploy` command. It is `unknown` while the command is running.
   */
  preDeploy: z.enum(['done', 'failed', 'unknown']).optional(),
  hosts: z.array(HostOutcome),
  unchanged: texts, // The hosts that haven't switched yet.
  missed: z.array(MissedHost), // Empty until the deploy finishes.
  stoppedBy: text.optional(),
  /** Why the deploy couldn't continue, for example because the migration failed. */
  error: z.object({ message: text }).optional(),
  /**
   * How the deploy ended, or absent while it is running. `interrupted` means Ctrl-C, and `stopped`
   * means `DELETE /v1/deploy`.
   */
  end: z.enum(DEPLOY_OUTCOMES).optional(),
  events: z.array(DeployEvent), // New events. The oldest are dropped if there are too many.
  count: integer, // The total number of events so far. Pass it as `after` in the next request.
})
export type DeployReport = Infer<typeof DeployReport>
export type DeployEnd = (typeof DEPLOY_OUTCOMES)[number]

/**
 * A group of requests with the same client, page and server. Successful and failed requests are in
 * separate groups.
 */
const Visit = z.object({
  server: text.max(200), // The server's pool and address.
  visitor: text.max(40),
  page: text.regex(/^[!-~]{1,8} [!-~]{1,80}$/), // The method and path, with IDs and secrets removed.
  status: integer,
  count: integer,
  /** The full path of the last request. Only set if that request failed and is safe to replay. */
  path: text.regex(PATH).optional(),
  host: text.regex(HOST_NAME).optional(),
})
export type Visit = Infer<typeof Visit>

export const PoolTraffic = z.object({
  servers: z.array(z.object({ pool: text, node: text, address: text, isReady: boolean })),
  visits: z.array(Visit),
  // The access log position to pass as `after` next time. Absent if there is no log.
  position: integer.optional(),
})
export type PoolTraffic = Infer<typeof PoolTraffic>

export const TestResponse = z.object({
  status: integer.optional(), // Absent if the load balancer's template doesn't support test requests.
})

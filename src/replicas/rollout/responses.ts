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
import { DEPLOY_ENDS, HOST_NAME, PATH } from './constants.ts'

export const PreDeployBegun = z.object({ id: text })

/** A run of a service's command `pre_deploy`, for example a migration. */
export const PreDeployReport = z.object({
  state: z.enum(['running', 'done', 'failed']),
  sentence: text.optional(), // how the command has ended
  lines: texts, // the new lines of its output. If it writes very fast, the first of them are missing
  count: integer, // the number of all its lines so far: `after` for the next request
})
export type PreDeployReport = Infer<typeof PreDeployReport>

export const DeployNoted = z.object({ stoppedBy: text.optional() })

/** The replacement of a service, as somebody who has waited for it saw it last. */
export const RolloutOutcome = RolloutReport.extend({
  /** `stuck`: nothing has failed, but nothing has gone on for a minute. */
  state: z.enum(['running', 'done', 'failed', 'stuck']),
})
export type RolloutOutcome = Infer<typeof RolloutOutcome>

/** A host whose switch a deploy has begun. */
const HostOutcome = RolloutOutcome.extend({ node: text })
export type HostOutcome = Infer<typeof HostOutcome>

/** A host that was dead during a deploy. */
const MissedHost = z.object({
  node: text,
  problem: text, // why it has missed the deploy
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

/** The requests that have tested a release. */
const Judged = z.object({
  code: z.literal('judged'),
  domains: z.array(z.object({ name: text, status: integer.optional() })), // no status: it could not be asked
  /** `unchanged`: no server has changed. `unread`: no balancer has shown an access log. */
  traffic: z.enum(['read', 'unread', 'unchanged']),
  requests: integer, // of visitors, to the new servers
  errors: text.optional(), // their errors, as a text for people
})
export type Judged = Infer<typeof Judged>

/** A step of a deploy. */
const DeployEvent = z.discriminatedUnion('code', [
  ...preDeployEvents,
  z.object({ code: z.literal('host-progress'), node: text, sentence: text }),
  z.object({ code: z.literal('host-lost'), node: text }),
  z.object({ code: z.literal('host-watched'), node: text, forMs: integer }),
  z.object({ code: z.literal('host-ended'), host: HostOutcome }),
  Judged,
  z.object({ code: z.literal('going-back') }),
])
export type DeployEvent = Infer<typeof DeployEvent>

export const DeployBegun = z.object({
  id: text, // not the `id` of the request if a deploy of the application runs already
  node: text, // the host whose agent runs the deploy
})
export type DeployBegun = Infer<typeof DeployBegun>

/** How far a deploy has come. */
export const DeployReport = z.object({
  id: text,
  service: text, // the name of the application
  number: integer.optional(), // the number of the deploy
  user: text,
  since: isoTime,
  preDeployHost: text.optional(), // runs the last command `pre_deploy` that has begun
  /** The result of that command, as soon as it has begun. */
  preDeploy: z.enum(['done', 'failed', 'unknown']).optional(),
  hosts: z.array(HostOutcome),
  unchanged: texts, // the hosts that have not begun
  missed: z.array(MissedHost), // empty until the end
  stoppedBy: text.optional(),
  /** Why the deploy could not go on, for example because the migration has failed. */
  error: z.object({ message: text }).optional(),
  /** Absent while it runs. `interrupted`: by Ctrl-C. `stopped`: by `DELETE /v1/deploy`. */
  end: z.enum(DEPLOY_ENDS).optional(),
  events: z.array(DeployEvent), // the new events. Of very many, the first are missing
  count: integer, // the number of all events so far: `after` for the next request
})
export type DeployReport = Infer<typeof DeployReport>
export type DeployEnd = (typeof DEPLOY_ENDS)[number]

/** The requests of one visitor for one page that one server has answered, all well or all with an error. */
const Visit = z.object({
  server: text.max(200), // the pool and the address
  visitor: text.max(40),
  page: text.regex(/^[!-~]{1,8} [!-~]{1,80}$/), // the method, and the path without ids and secrets
  status: integer,
  count: integer,
  /** The whole path of the last request, if that has failed, and is safe to repeat. */
  path: text.regex(PATH).optional(),
  host: text.regex(HOST_NAME).optional(),
})
export type Visit = Infer<typeof Visit>

export const PoolTraffic = z.object({
  servers: z.array(z.object({ pool: text, node: text, address: text, isReady: boolean })),
  visits: z.array(Visit),
  position: integer.optional(), // `after` for the next request. Absent without an access log
})
export type PoolTraffic = Infer<typeof PoolTraffic>

export const OwnResponse = z.object({
  status: integer.optional(), // absent if the balancer's template has no way for such requests
})

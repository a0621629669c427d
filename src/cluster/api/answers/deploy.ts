import * as z from 'zod'
import { boolean, type Infer, integer, isoTime, text, texts, Why } from './common.ts'
import { DEPLOY_ENDS } from './constants.ts'

export const TrafficReport = z.object({
  requests: integer,
  errors5xx: integer,
  otherRequests: integer.describe('Requests of all other servers of the pool.'),
  otherErrors5xx: integer,
})
export type TrafficReport = Infer<typeof TrafficReport>

export const RolloutReport = z
  .object({
    service: text,
    state: z
      .enum(['running', 'done', 'failed'])
      .describe('`done`: the new instance is ready, and every alive balancer sends it requests.'),
    sentence: text.describe('Says what is still missing, or why it failed.'),
    why: Why.describe('`sentence` as a code.'),
    output: texts.describe('The last lines of output of an instance that failed.'),
    instance: text.optional().describe('Identifies one new instance, as soon as that runs.'),
    traffic: TrafficReport.optional().describe(
      "Requests of one new instance since HAProxy's last reload, on all balancers. Only if it is in traffic, or ejected.",
    ),
  })
  .describe(
    'How far the replacement of a service is, after a restart or a change of its configuration.',
  )
export type RolloutReport = Infer<typeof RolloutReport>

export const ReleaseReport = z
  .object({
    state: z.enum(['running', 'done', 'failed']),
    sentence: text.optional().describe('How the command has ended.'),
    lines: texts.describe(
      'The new lines of its output. If it writes very fast, the first of them are missing.',
    ),
    count: integer.describe('The number of all its lines so far: `after` for the next request.'),
  })
  .describe("A run of a service's command `release`, for example a migration before a deploy.")
export type ReleaseReport = Infer<typeof ReleaseReport>

export const RestartBegun = z.object({
  restart: z.literal('begun'),
  stopsFirst: boolean
    .optional()
    .describe('The service has `scale`, but its replica must stop before the new one can start.'),
  hasRest: boolean.optional().describe('Only the canary is replaced. The part `rest` must follow.'),
})
export type RestartBegun = Infer<typeof RestartBegun>

export const StepNoted = z.object({ step: z.literal('noted') })

export const ReleaseBegun = z.object({ id: text })

export const StopBegun = z.object({ stop: z.literal('begun') })

export const DeployNoted = z.object({ stoppedBy: text.optional() })

export const RolloutOutcome = RolloutReport.extend({
  state: z
    .enum(['running', 'done', 'failed', 'stuck'])
    .describe('`stuck`: nothing has failed, but nothing has gone on for a minute.'),
}).describe('The replacement of a service, as somebody who has waited for it saw it last.')
export type RolloutOutcome = Infer<typeof RolloutOutcome>

export const HostOutcome = RolloutOutcome.extend({ node: text }).describe(
  'A host whose restart a deploy has begun.',
)
export type HostOutcome = Infer<typeof HostOutcome>

export const MissedHost = z
  .object({
    node: text,
    problem: text.optional().describe('Why it has missed the deploy of an application.'),
    isOutdated: boolean.optional().describe('True: the ring keeps its old version out.'),
  })
  .describe('A host that was dead during a deploy.')
export type MissedHost = Infer<typeof MissedHost>

const releaseEvents = [
  z.object({ code: z.literal('release-begun') }),
  z.object({ code: z.literal('release-output'), missing: integer, lines: texts }),
  z.object({ code: z.literal('release-stopping') }),
  z.object({
    code: z.literal('release-ended'),
    state: z.enum(['done', 'failed', 'unknown']),
    sentence: text,
  }),
] as const
export type ReleaseEvent = Infer<(typeof releaseEvents)[number]>

export const DeployEvent = z
  .discriminatedUnion('code', [
    z.object({ code: z.literal('planned'), hosts: texts }),
    ...releaseEvents,
    z.object({ code: z.literal('hosts-begun'), hosts: texts }),
    z.object({ code: z.literal('host-progress'), node: text, sentence: text }),
    z.object({ code: z.literal('host-stops-first'), node: text }),
    z.object({ code: z.literal('host-lost'), node: text }),
    z.object({ code: z.literal('host-watched'), node: text, forMs: integer }),
    z.object({ code: z.literal('host-ended'), host: HostOutcome }),
    z.object({ code: z.literal('judged'), requests: integer, errors: integer }),
    z.object({ code: z.literal('not-tried'), service: text }),
    z.object({ code: z.literal('going-back') }),
  ])
  .describe('A step of a deploy.')
export type DeployEvent = Infer<typeof DeployEvent>

export const DeployBegun = z.object({
  id: text.describe('Not the `id` of the request if a deploy of the service runs already.'),
  node: text.describe('The host whose agent runs the deploy.'),
})
export type DeployBegun = Infer<typeof DeployBegun>

export const DeployReport = z
  .object({
    id: text,
    service: text,
    user: text,
    since: isoTime,
    pools: texts,
    isApplication: boolean.optional().describe('`service` names an application of `muster deploy`.'),
    isScaled: boolean.optional().describe('The service has `scale` on a host.'),
    hasRelease: boolean.describe('The service has a command `release`.'),
    releaseHost: text.optional().describe('Runs that command. Absent: it is left out.'),
    release: z
      .enum(['done', 'failed', 'unknown'])
      .optional()
      .describe('The result of that command, as soon as it has begun.'),
    hosts: z.array(HostOutcome),
    unchanged: texts.describe('The hosts that have not begun.'),
    missed: z.array(MissedHost).describe('Empty until the end.'),
    stoppedBy: text.optional(),
    error: z
      .object({ message: text, isRefused: boolean })
      .optional()
      .describe('Why the deploy could not go on, for example because the release did not begin.'),
    end: z
      .enum(DEPLOY_ENDS)
      .optional()
      .describe('Absent while it runs. `interrupted`: by Ctrl-C. `stopped`: by `DELETE /v1/deploy`.'),
    events: z.array(DeployEvent).describe('The new events. Of very many, the first are missing.'),
    count: integer.describe('The number of all events so far: `after` for the next request.'),
  })
  .describe('How far a deploy has come.')
export type DeployReport = Infer<typeof DeployReport>
export type DeployEnd = (typeof DEPLOY_ENDS)[number]

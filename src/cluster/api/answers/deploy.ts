import * as z from 'zod'
import { boolean, type Infer, integer, isoTime, text, texts, Why } from './common.ts'
import { DEPLOY_ENDS } from './constants.ts'

export const RolloutReport = z
  .object({
    service: text,
    state: z
      .enum(['running', 'done', 'failed'])
      .describe('`done`: the new instance is ready, and every alive balancer sends it requests.'),
    sentence: text.describe('Says what is still missing, or why it failed.'),
    why: Why.describe('`sentence` as a code.'),
    output: texts.describe('The last lines of output of an instance that failed.'),
  })
  .describe(
    'How far the replacement of a service is, after a restart or a change of its configuration.',
  )
export type RolloutReport = Infer<typeof RolloutReport>

export const PreDeployReport = z
  .object({
    state: z.enum(['running', 'done', 'failed']),
    sentence: text.optional().describe('How the command has ended.'),
    lines: texts.describe(
      'The new lines of its output. If it writes very fast, the first of them are missing.',
    ),
    count: integer.describe('The number of all its lines so far: `after` for the next request.'),
  })
  .describe("A run of a service's command `pre_deploy`, for example a migration.")
export type PreDeployReport = Infer<typeof PreDeployReport>

export const RestartBegun = z.object({
  restart: z.literal('begun'),
  stopsFirst: boolean
    .optional()
    .describe('The service has `scale`, but its replica must stop before the new one can start.'),
})
export type RestartBegun = Infer<typeof RestartBegun>

export const RefusedMembers = z.object({
  members: texts.describe('The names of the members whose address the pool does not allow.'),
})

export const PreDeployBegun = z.object({ id: text })

export const StopBegun = z.object({ stop: z.literal('begun') })

export const DeployNoted = z.object({ stoppedBy: text.optional() })

export const RolloutOutcome = RolloutReport.extend({
  state: z
    .enum(['running', 'done', 'failed', 'stuck'])
    .describe('`stuck`: nothing has failed, but nothing has gone on for a minute.'),
}).describe('The replacement of a service, as somebody who has waited for it saw it last.')
export type RolloutOutcome = Infer<typeof RolloutOutcome>

export const HostOutcome = RolloutOutcome.extend({ node: text }).describe(
  'A host whose switch a deploy has begun.',
)
export type HostOutcome = Infer<typeof HostOutcome>

export const MissedHost = z
  .object({
    node: text,
    problem: text.describe('Why it has missed the deploy.'),
  })
  .describe('A host that was dead during a deploy.')
export type MissedHost = Infer<typeof MissedHost>

const preDeployEvents = [
  z.object({ code: z.literal('pre-deploy-begun') }),
  z.object({ code: z.literal('pre-deploy-output'), missing: integer, lines: texts }),
  z.object({ code: z.literal('pre-deploy-stopping') }),
  z.object({
    code: z.literal('pre-deploy-ended'),
    state: z.enum(['done', 'failed', 'unknown']),
    sentence: text,
  }),
] as const
export type PreDeployEvent = Infer<(typeof preDeployEvents)[number]>

export const DeployEvent = z
  .discriminatedUnion('code', [
    ...preDeployEvents,
    z.object({ code: z.literal('host-progress'), node: text, sentence: text }),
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
  id: text.describe('Not the `id` of the request if a deploy of the application runs already.'),
  node: text.describe('The host whose agent runs the deploy.'),
})
export type DeployBegun = Infer<typeof DeployBegun>

export const DeployReport = z
  .object({
    id: text,
    service: text.describe('The name of the application.'),
    user: text,
    since: isoTime,
    preDeployHost: text.optional().describe('Runs the last command `pre_deploy` that has begun.'),
    preDeploy: z
      .enum(['done', 'failed', 'unknown'])
      .optional()
      .describe('The result of that command, as soon as it has begun.'),
    hosts: z.array(HostOutcome),
    unchanged: texts.describe('The hosts that have not begun.'),
    missed: z.array(MissedHost).describe('Empty until the end.'),
    stoppedBy: text.optional(),
    error: z
      .object({ message: text })
      .optional()
      .describe('Why the deploy could not go on, for example because the migration has failed.'),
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

import * as z from 'zod'
import { type Infer, integer, text, texts, Why } from './common.ts'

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
    traffic: TrafficReport.optional().describe(
      "Requests since HAProxy's last reload, on all balancers. Only if the state is `done`.",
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

export const RestartBegun = z.object({ restart: z.literal('begun') })

export const RejectBegun = z.object({ drain: z.literal('begun') })

export const ReleaseBegun = z.object({ id: text })

export const StopBegun = z.object({ stop: z.literal('begun') })

export const DeployNoted = z.object({ stoppedBy: text.optional() })

import * as z from 'zod'
import { boolean, type Infer, text, texts, Why } from './common.ts'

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

export const RestartBegun = z.object({
  restart: z.literal('begun'),
  stopsFirst: boolean
    .optional()
    .describe('The service has `scale`, but its replica must stop before the new one can start.'),
})
export type RestartBegun = Infer<typeof RestartBegun>

export const StopBegun = z.object({ stop: z.literal('begun') })

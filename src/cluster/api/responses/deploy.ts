import * as z from 'zod'
import { boolean, type Infer, text, texts, Why } from './common.ts'

export const RolloutReport = z
  .object({
    service: text,
    state: z
      .enum(['running', 'done', 'failed'])
      .describe(
        '`done` means that the new instance is ready, and that every live load balancer sends it requests.',
      ),
    sentence: text.describe('Describes what the replacement is still waiting for, or why it failed.'),
    why: Why.describe('The machine-readable form of `sentence`.'),
    output: texts.describe('The last lines of output from an instance that failed.'),
  })
  .describe(
    "The progress of replacing a service's instances, after a restart or a configuration change.",
  )
export type RolloutReport = Infer<typeof RolloutReport>

export const RestartBegun = z.object({
  restart: z.literal('begun'),
  stopsFirst: boolean
    .optional()
    .describe(
      'True if the old replica must stop before the new one can start. Only applies to services with `scale`.',
    ),
})
export type RestartBegun = Infer<typeof RestartBegun>

export const StopBegun = z.object({ stop: z.literal('begun') })

import * as z from 'zod'
import { boolean, type Infer, integer, number, text, Why } from './common.ts'

export const ScaleHost = z.object({
  name: text,
  serving: integer,
  starting: integer,
  isLost: boolean.describe('True if the host has failed.'),
  note: text.describe('A short note, such as `drained` or `no memory for more`. It may be empty.'),
})
export type ScaleHost = Infer<typeof ScaleHost>

export const ScaleReport = z
  .object({
    name: text.describe(
      'The name of the service, or of a pool whose replicas are scaled by a command.',
    ),
    pool: text.optional().describe("The service's pool. Absent for a worker."),
    min: integer,
    max: integer,
    desired: integer.describe('The number of replicas that should be running.'),
    serving: integer,
    starting: integer,
    need: number
      .optional()
      .describe('The number of replicas that the current traffic needs. Absent if it is unknown.'),
    isSetByHand: boolean,
    sentence: text.describe(
      'A human-readable summary of the number of replicas and the reason for it.',
    ),
    hosts: z
      .array(ScaleHost)
      .describe('The replicas on each host. Empty if the replicas are scaled by a command.'),
  })
  .describe('The replicas of a service or pool with `scale`.')
export type ScaleReport = Infer<typeof ScaleReport>

export const ScaleList = z.object({
  scale: z.array(
    ScaleReport.extend({
      why: Why.describe('The machine-readable reason for the number of desired replicas.'),
      isBlocked: boolean.describe('True if more replicas are needed, but no host can start one.'),
      alerts: z.array(text),
    }),
  ),
})
export type ScaleList = Infer<typeof ScaleList>

export const ScaleSet = z.object({
  name: text,
  number: integer
    .optional()
    .describe(
      'The number of replicas that was set. Absent if the service was returned to automatic scaling.',
    ),
})

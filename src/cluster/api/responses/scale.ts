import * as z from 'zod'
import { boolean, type Infer, integer, number, text, Why } from './common.ts'

export const ScaleHost = z.object({
  name: text,
  serving: integer,
  starting: integer,
  isLost: boolean.describe('True if the host has failed.'),
  note: text.describe('A few words, such as `drained` or `no memory for more`. Can be empty.'),
})
export type ScaleHost = Infer<typeof ScaleHost>

export const ScaleReport = z
  .object({
    name: text.describe('The service, or the pool whose replicas a command runs.'),
    pool: text.optional().describe('Absent for a worker.'),
    min: integer,
    max: integer,
    desired: integer.describe('How many replicas should run.'),
    serving: integer,
    starting: integer,
    need: number.optional().describe('The replicas that the traffic needs now. Absent: not known.'),
    isSetByHand: boolean,
    sentence: text.describe('For example `web: 5 replicas (3 to 12). 140 requests/s need 4.6.`'),
    hosts: z.array(ScaleHost).describe('Empty if a command runs the replicas.'),
  })
  .describe('The replicas of a service or pool with `scale`.')
export type ScaleReport = Infer<typeof ScaleReport>

export const ScaleList = z.object({
  scale: z.array(
    ScaleReport.extend({
      why: Why.describe('The reason for `number`, as a code.'),
      isBlocked: boolean.describe('True if replicas are missing, and no host can start one.'),
      alerts: z.array(text),
    }),
  ),
})
export type ScaleList = Infer<typeof ScaleList>

export const ScaleSet = z.object({
  name: text,
  number: integer.optional().describe('Absent if the settings and the traffic decide again.'),
})

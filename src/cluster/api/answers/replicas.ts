/**
 * The answers that balancers and hosts send each other to coordinate replicas. Only agents read them.
 */
import * as z from 'zod'
import { boolean, type Infer, integer, number, text } from './common.ts'

const count = integer.min(0)
const amount = number.min(0).max(1e12)

export const ReplicaUsage = z
  .object({
    downAfterMs: amount.describe("The host's setting `scale.down_after`."),
    concurrency: amount.positive().optional().describe("The host's setting `scale.concurrency`."),
    measured: count.describe(
      'The serving replicas whose processor time is known since the last request.',
    ),
    cpu: amount.describe('The sum of their loads. 1 is one full replica.'),
    cpuWait: amount.describe('The same for their wait for a processor.'),
    backlog: count.describe('Connections that the replicas have not accepted yet.'),
  })
  .describe("The load of one host's replicas of a service.")
export type ReplicaUsage = Infer<typeof ReplicaUsage>

export const CountsNoted = z.object({ counts: z.literal('noted') })

export const PoolDemand = z
  .object({
    pool: text,
    service: text.optional().describe('Absent if a command runs the replicas.'),
    min: count,
    max: count,
    wanted: count.describe('The number that the balancer asks for.'),
    need: amount.describe('The replicas that the traffic needs now. Not rounded, and not limited.'),
    ready: count,
    requestsPerSecond: amount,
    reason: z.union([
      z.object({ code: z.literal('earlier-peak'), agoMs: number, fallsInMs: number }),
      z.object({
        code: z.enum([
          'traffic',
          'fixed',
          'min',
          'max',
          'failing',
          'deploy',
          'no-help',
          'asleep',
          'woken',
        ]),
      }),
    ]),
    alerts: z.array(z.enum(['at-max', 'needs-concurrency', 'no-help', 'hosts-busy'])),
  })
  .describe('How many replicas the traffic of a pool needs, and why.')

export const OwnScale = z.object({
  demands: z.array(PoolDemand).describe('Empty if the node is not a balancer.'),
  problems: z
    .array(z.object({ service: text, detail: text }))
    .describe('Why this host starts no replica of a service, for example the last line of a crash.'),
})
export type OwnScale = Infer<typeof OwnScale>

export const ServersInTraffic = z.object({
  hosts: z
    .array(z.object({ name: text, servers: count }))
    .describe('Hosts without such a server are left out.'),
})
export type ServersInTraffic = Infer<typeof ServersInTraffic>

export const OutlierOpinion = z
  .object({
    cause: z.enum(['hung', 'failing']).optional().describe('Absent unless the fault is confirmed.'),
    isEjected: boolean.describe('True if other servers of the pool do better.'),
    isAnswering: boolean.describe('True if the server has given a good answer in the last seconds.'),
    timeoutMs: amount.describe("The pool's `timeouts.server`."),
  })
  .describe("A balancer's opinion of a server.")
export type OutlierOpinion = Infer<typeof OutlierOpinion>

import * as z from 'zod'
import { type Infer, integer, number, text } from '../../cluster/api/responses/common.ts'

const count = integer.min(0)
const amount = number.min(0).max(1e12)

/** The load of one host's replicas of a service. */
export const ReplicaUsage = z.object({
  downAfterMs: amount, // the host's setting `scale.down_after`
  concurrency: amount.positive().optional(), // the host's setting `scale.concurrency`
  measured: count, // the serving replicas whose CPU time is known since the last request
  cpu: amount, // the sum of their loads. 1 is one full replica
  cpuWait: amount, // the same for their wait for a CPU
  backlog: count, // connections that the replicas have not accepted yet
})
export type ReplicaUsage = Infer<typeof ReplicaUsage>

/** The reason for the value of `wanted`. */
const DemandReason = z.union([
  // More replicas were needed `agoMs` ago. Without a new peak, `wanted` falls in `fallsInMs`.
  z.object({ code: z.literal('earlier-peak'), agoMs: number, fallsInMs: number }),
  z.object({
    code: z.enum([
      // `wanted` is `need`, rounded up. But `wanted` falls only when `need` is 5 % below the lower number.
      // For example, a `need` of 2.9 keeps 4 replicas, and a `need` of 2.8 lets them fall to 3.
      'traffic',
      'fixed', // `min` and `max` are equal
      'min', // the traffic needs fewer
      'max', // the traffic needs more
      'failing', // the number does not fall while most requests fail
      'deploy', // the number does not fall while a deploy runs
      'no-help', // more replicas have not answered more requests, so the number rises no further
      'asleep', // `min` is 0, and no request has come. The next request starts a replica
      'woken', // a request has just arrived at a pool that was scaled to zero
    ]),
  }),
])
export type DemandReason = Infer<typeof DemandReason>

/**
 * An alert that the pool is overloaded, and scaling cannot fix it. "Requests wait" means that they have
 * been queuing for at least 10 s, in HAProxy or inside the servers.
 */
const DemandAlert = z.enum([
  'at-max', // requests wait, and `max` replicas serve
  'needs-concurrency', // requests wait, but the CPUs are idle, and the setting `concurrency` is missing
  'no-help', // the replicas are full, and more of them have not helped. Something behind them may be slow
  'hosts-busy', // on every host, the replicas wait for a CPU. Only another host can help
])
export type DemandAlert = Infer<typeof DemandAlert>

/** How many replicas a balancer wants for one pool, and why. */
const Demand = z.object({
  pool: text,
  /** The service that is scaled. Undefined if the pool has its own `balancer.pools.NAME.scale`. */
  service: text.optional(),
  min: count,
  max: count,
  /** The replica count that this balancer wants, from `min` to `max`. `muster scale` does not change it. */
  wanted: count,
  /** The replicas that the traffic needs now, with 10 % to spare. Not rounded, and not limited. */
  need: amount,
  ready: count, // the replicas that serve
  requestsPerSecond: amount, // the request rate of all balancers together, averaged over 5 s
  reason: DemandReason,
  alerts: z.array(DemandAlert),
})
export type Demand = Infer<typeof Demand>

export const OwnScale = z.object({
  demands: z.array(Demand), // empty if the node is not a balancer
  /** Why this host starts no replica of a service, for example the last line of a crash. */
  problems: z.array(z.object({ service: text, detail: text })),
})
export type OwnScale = Infer<typeof OwnScale>

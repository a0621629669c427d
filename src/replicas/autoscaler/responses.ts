import * as z from 'zod'
import { type Infer, integer, number, text } from '../../cluster/api/responses/common.ts'

const count = integer.min(0)
const amount = number.min(0).max(1e12)

/** The load on one host's replicas of a service. */
export const ReplicaUsage = z.object({
  downAfterMs: amount, // the host's setting `scale.down_after`
  concurrency: amount.positive().optional(), // the host's setting `scale.concurrency`
  measured: count, // the number of serving replicas whose CPU use since the last request is known
  cpu: amount, // the sum of the measured replicas' CPU loads, where 1 is one fully loaded replica
  cpuWait: amount, // the sum of their CPU wait times, in the same unit as `cpu`
  backlog: count, // connections that the replicas have not accepted yet
})
export type ReplicaUsage = Infer<typeof ReplicaUsage>

/** The reason for the value of `wanted`. */
const DemandReason = z.union([
  // More replicas were needed `agoMs` ago. Unless there is a new peak, `wanted` drops in `fallsInMs`.
  z.object({ code: z.literal('earlier-peak'), agoMs: number, fallsInMs: number }),
  z.object({
    code: z.enum([
      // `wanted` is `need` rounded up, except that it only drops once `need` is 5 % below the lower
      // count. For example, a `need` of 2.9 keeps 4 replicas, and a `need` of 2.8 lets them drop to 3.
      'traffic',
      'fixed', // `min` and `max` are equal
      'min', // the traffic needs fewer replicas than `min`
      'max', // the traffic needs more replicas than `max`
      'failing', // the count isn't lowered while most requests fail
      'deploy', // the count isn't lowered during a deploy
      'no-help', // adding replicas didn't increase the throughput, so the count isn't raised further
      'asleep', // `min` is 0 and there is no traffic. The next request starts a replica
      'woken', // a request has just arrived at a pool that was scaled to zero
    ]),
  }),
])
export type DemandReason = Infer<typeof DemandReason>

/**
 * An alert that the pool is overloaded in a way that scaling can't fix. Below, "requests are waiting"
 * means that they have been queuing for at least 10 s, in HAProxy or inside the servers.
 */
const DemandAlert = z.enum([
  'at-max', // requests are waiting although `max` replicas are serving
  'needs-concurrency', // requests are waiting although the CPUs are idle, and `concurrency` isn't set
  'no-help', // the replicas are fully loaded, and adding more didn't help. A dependency may be slow
  'hosts-busy', // replicas are waiting for a CPU on every host, so only adding a host can help
])
export type DemandAlert = Infer<typeof DemandAlert>

/** How many replicas a load balancer wants for one pool, and why. */
const Demand = z.object({
  pool: text,
  /** The service that is scaled. Undefined if the pool has its own `balancer.pools.NAME.scale`. */
  service: text.optional(),
  min: count,
  max: count,
  /**
   * The replica count that this load balancer wants, from `min` to `max`. `muster scale` doesn't affect
   * it.
   */
  wanted: count,
  /**
   * The number of replicas that the traffic currently needs, including 10 % headroom. It is neither
   * rounded nor limited to `min` and `max`.
   */
  need: amount,
  ready: count, // the number of serving replicas
  requestsPerSecond: amount, // the combined request rate of all load balancers, averaged over 5 s
  reason: DemandReason,
  alerts: z.array(DemandAlert),
})
export type Demand = Infer<typeof Demand>

export const OwnScale = z.object({
  demands: z.array(Demand), // empty if the node isn't a load balancer
  /**
   * The reasons why this host can't start replicas of a service, such as the last output line before a
   * crash.
   */
  problems: z.array(z.object({ service: text, detail: text })),
})
export type OwnScale = Infer<typeof OwnScale>

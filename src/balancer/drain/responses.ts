import * as z from 'zod'
import {
  boolean,
  type Infer,
  integer,
  number,
  text,
  texts,
  Why,
} from '../../cluster/api/responses/common.ts'
import { AddressUse } from '../../cluster/api/responses/drains.ts'

const poolName = text.regex(/^[\w-]{1,48}$/)

/** One load balancer's response about a server that an operator drains. */
export const OwnDrain = z.object({
  servers: integer, // the number of servers that the drained name matches
  sessions: integer, // open requests and tunnels, including those in HAProxy's old worker processes
  oldestMs: number.optional(), // age of the oldest open request
  getsNewClients: boolean,
  /** True if clients with sticky sessions used the server in the last few seconds. */
  hasStickyClients: boolean,
  drainedAtMs: integer.optional(), // when the drain began; absent if the server isn't drained
  /** A pool in which the drain is suspended, because the pool has no other live server. */
  suspendedIn: poolName.optional(),
  /** A pool that would have too few servers without this one. */
  poolBelowMinimum: z
    .object({ pool: poolName, has: integer, drained: integer, min: integer })
    .optional(),
  addresses: AddressUse.optional(), // only set if the drained server is a load balancer with virtual IPs
  /**
   * The reason why the drained load balancer cannot hand over its virtual IPs. Only that load
   * balancer's own response includes this.
   */
  moveRefusal: Why.optional(),
})
export type OwnDrain = Infer<typeof OwnDrain>

export const LeaveAllowed = z.object({
  leave: z.literal('this node may leave'),
  replacing: texts.optional(), // the services whose replicas other hosts will start first
  /**
   * How long the load balancer waits for its connections to close. Only set on a load balancer with
   * virtual IPs.
   */
  waitMs: number.optional(),
  held: texts.optional(), // the virtual IPs that the node will hand over before it leaves
})

export const OwnMaintenance = z.object({
  pools: z.array(z.object({ pool: poolName, isOn: boolean, hasLines: boolean })).max(500),
  problem: text.optional(), // why the last change couldn't be applied to HAProxy
})
export type OwnMaintenance = Infer<typeof OwnMaintenance>

export const MaintenanceResult = z.object({
  pools: texts,
  // The load balancers that haven't applied the change.
  missing: z.array(z.object({ balancer: text, reason: text })),
})
export type MaintenanceResult = Infer<typeof MaintenanceResult>

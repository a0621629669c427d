import * as z from 'zod'
import { boolean, type Infer, integer, number, text } from '../../cluster/api/responses/common.ts'

export const ServersInTraffic = z.object({
  /** Hosts without such a server are left out. */
  hosts: z.array(z.object({ name: text, servers: integer.min(0) })),
})
export type ServersInTraffic = Infer<typeof ServersInTraffic>

export const RefusedMembers = z.object({ members: z.array(text) })

/** A balancer's opinion of a server. */
export const OutlierOpinion = z.object({
  cause: z.enum(['hung', 'failing']).optional(), // absent unless the fault is confirmed
  isEjected: boolean, // true if other servers of the pool do better
  isAnswering: boolean, // true if the server has given a good response in the last seconds
  timeoutMs: number.min(0).max(1e12), // the pool's `timeouts.server`
})
export type OutlierOpinion = Infer<typeof OutlierOpinion>

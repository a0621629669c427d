import * as z from 'zod'
import { boolean, type Infer, integer, number, text } from '../../cluster/api/responses/common.ts'

export const ServersInRotation = z.object({
  /** The number of servers in rotation on each host. Hosts without any are omitted. */
  hosts: z.array(z.object({ name: text, servers: integer.min(0) })),
})
export type ServersInRotation = Infer<typeof ServersInRotation>

export const RefusedMembers = z.object({ members: z.array(text) })

/** A load balancer's opinion on whether a server is an outlier. */
export const OutlierOpinion = z.object({
  cause: z.enum(['hung', 'failing']).optional(), // Absent unless the fault is confirmed.
  isEjected: boolean, // True if the server was ejected because others in the pool do better.
  isAnswering: boolean, // True if the server responded successfully in the last few seconds.
  timeoutMs: number.min(0).max(1e12), // The pool's `timeouts.server` setting.
})
export type OutlierOpinion = Infer<typeof OutlierOpinion>

import * as z from 'zod'
import { type InternalRoutes, MIB, params } from '../../cluster/api/server.ts'

export const METRICS_ROUTES = {
  /**
   * Returns this load balancer's `Counts` for the given `range`. Without a range, it returns the counts
   * of the last second and the last 5 minutes.
   */
  'GET /internal/counts': {
    rights: ['socket', 'cluster'],
    isCommand: false,
    query: z.object({
      range: params.range.unwrap().optional(),
      pool: params.subject,
      servers: params.flag,
    }),
    response: async () => (await import('./responses.ts')).PeerCounts,
    responseBytesMax: 2 * MIB,
    isForBalancers: true,
    showsSecrets: true,
  },
} as const satisfies InternalRoutes

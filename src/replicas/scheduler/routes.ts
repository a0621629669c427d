import * as z from 'zod'
import { type InternalRoutes, KIB, params } from '../../cluster/api/server.ts'

const responses = () => import('./responses.ts')

export const SCHEDULER_ROUTES = {
  /**
   * Counts each host's servers that are in rotation. A host calls this before it drains a surplus
   * replica.
   */
  'GET /internal/in-traffic': {
    rights: ['socket', 'cluster'],
    isCommand: false,
    query: z.object({ pool: params.text }),
    response: async () => (await responses()).ServersInRotation,
    responseBytesMax: 128 * KIB,
    isForBalancers: true,
    showsSecrets: true,
  },
  /**
   * Returns whether this load balancer considers a server to be hanging or failing. The server's host
   * calls this before it replaces the server.
   */
  'GET /internal/outlier': {
    rights: ['socket', 'cluster'],
    isCommand: false,
    query: z.object({ pool: params.text, host: params.text, port: params.wholeNumber() }),
    response: async () => (await responses()).OutlierOpinion,
    isForBalancers: true,
  },
  /** Lists the members that `allow_servers` keeps out of a pool. */
  'GET /internal/refused-members': {
    rights: ['socket'],
    query: z.object({ pool: params.text }),
    response: async () => (await responses()).RefusedMembers,
  },
} as const satisfies InternalRoutes

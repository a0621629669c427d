import * as z from 'zod'
import { type InternalRoutes, KIB, params } from '../../cluster/api/server.ts'

const responses = () => import('./responses.ts')

export const AUTOSCALER_ROUTES = {
  /** Returns this node's part of `GET /v1/scale`. */
  'GET /internal/own-scale': {
    rights: ['socket', 'cluster'],
    // Any member may call this, because the handler omits log lines unless
    // `cluster.allow_commands_from` allows the caller.
    isCommand: false,
    response: async () => (await responses()).OwnScale,
    hasSentences: true,
    responseBytesMax: 128 * KIB,
  },
  /**
   * Returns the load on a service's replicas. Load balancers call this every 2 s while there is
   * traffic. With `withBacklog`, it also reads the listen queues, which takes longer.
   */
  'GET /internal/usage': {
    rights: ['socket', 'cluster'],
    isCommand: false,
    query: z.object({ service: params.text, withBacklog: params.flag }),
    response: async () => (await responses()).ReplicaUsage,
  },
} as const satisfies InternalRoutes

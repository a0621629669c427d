import * as z from 'zod'
import { type InternalRoutes, KIB, params } from '../../cluster/api/server.ts'

const amount = z.number().min(0).max(1e12)
const responses = () => import('./responses.ts')

export const AUTOSCALER_ROUTES = {
  /** Returns this node's part of `GET /v1/scale`. */
  'GET /internal/own-scale': {
    rights: ['socket', 'cluster'],
    isCommand: false, // the handler leaves out log lines
    response: async () => (await responses()).OwnScale,
    hasSentences: true,
    responseBytesMax: 128 * KIB,
  },
  /** Balancers ask every 2 s while there is traffic. `withBacklog` also reads the listen queues, which takes longer. */
  'GET /internal/usage': {
    rights: ['socket', 'cluster'],
    isCommand: false,
    query: z.object({ service: params.text, withBacklog: params.flag }),
    response: async () => (await responses()).ReplicaUsage,
  },
  /** Tells a balancer one second of the sender's traffic in the pools with `scale`. */
  'POST /internal/counts': {
    rights: ['socket', 'cluster'],
    isCommand: false,
    body: z.object({
      balancer: z.string(),
      pools: z.array(
        z.object({
          pool: z.string(),
          arrived: amount,
          good: amount,
          failed: amount,
          inFlight: amount,
          excess: amount,
          queued: amount,
          tunnels: amount,
        }),
      ),
    }),
    response: async () => (await responses()).CountsNoted,
    isIdempotent: true,
    isForBalancers: true,
  },
} as const satisfies InternalRoutes

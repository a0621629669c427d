import * as z from 'zod'
import { type InternalRoutes, KIB, params } from '../../cluster/api/server.ts'

const answers = () => import('./answers.ts')

export const SCHEDULER_ROUTES = {
  /** Counts the servers of each host that get requests. A host asks before it drains a surplus replica. */
  'GET /internal/in-traffic': {
    rights: ['socket', 'ring'],
    isCommand: false,
    query: z.object({ pool: params.text }),
    answer: async () => (await answers()).ServersInTraffic,
    answerBytesMax: 128 * KIB,
    isForBalancers: true,
    showsSecrets: true,
  },
  /** Tells whether this balancer finds that a server hangs or fails. Its host asks before it replaces it. */
  'GET /internal/outlier': {
    rights: ['socket', 'ring'],
    isCommand: false,
    query: z.object({ pool: params.text, host: params.text, port: params.wholeNumber() }),
    answer: async () => (await answers()).OutlierOpinion,
    isForBalancers: true,
  },
  /** Lists the members that `allow_servers` keeps out of a pool. */
  'GET /internal/refused-members': {
    rights: ['socket'],
    query: z.object({ pool: params.text }),
    answer: async () => (await answers()).RefusedMembers,
  },
} as const satisfies InternalRoutes

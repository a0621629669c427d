import * as z from 'zod'
import { type InternalRoutes, params } from '../../cluster/api/server.ts'

const target = { server: params.text, pool: params.filter }
const responses = () => import('./responses.ts')

export const DRAIN_ROUTES = {
  /**
   * Reports how this particular load balancer uses a server, and whether its pools would have enough
   * servers without it.
   */
  'GET /internal/own-drain': {
    rights: ['socket', 'cluster'],
    isCommand: false,
    query: z.object(target),
    response: async () => (await responses()).OwnDrain,
    hasSentences: true,
    isForBalancers: true,
  },
  /**
   * Stores a drain for the whole cluster, unless this load balancer would have too few servers left.
   */
  'POST /internal/own-drain': {
    rights: ['socket', 'cluster'],
    isCommand: false,
    query: z.object({
      ...target,
      by: params.text, // the operator, for example `root@lb-1`
      force: params.flag,
      reason: params.reason,
      wait: params.waitTimeSchema(params.DRAIN_WAIT_MS_MAX),
    }),
    response: async () => (await responses()).OwnDrain,
    hasSentences: true,
    isForBalancers: true,
  },
  /**
   * Checks whether this node may leave. Refuses if a pool needs this node's servers, a pool has no
   * other load balancer, or a virtual IP cannot be moved.
   */
  'POST /internal/leave-check': {
    rights: ['socket'],
    query: z.object({ force: params.flag, yes: params.flag, reason: params.reason }),
    response: async () => (await responses()).LeaveAllowed,
  },
  /**
   * Turns maintenance mode on or off for a pool or for an application's pools, and waits for all load
   * balancers.
   */
  'POST /internal/maintenance': {
    rights: ['socket'],
    query: z.object({
      isOn: params.flag,
      name: params.filter,
      message: params.reason,
      user: params.text,
    }),
    response: async () => (await responses()).MaintenanceResult,
  },
  /**
   * Reports which of this load balancer's pools match a name, and whether its HAProxy has them in
   * maintenance mode.
   */
  'GET /internal/own-maintenance': {
    rights: ['socket', 'cluster'],
    isCommand: false,
    query: z.object({ name: params.filter }),
    response: async () => (await responses()).OwnMaintenance,
    responseBytesMax: 64 * 1024,
    hasSentences: true,
    isForBalancers: true,
  },
} as const satisfies InternalRoutes

import * as z from 'zod'
import { type InternalRoutes, KIB, params } from '../../cluster/api/server.ts'
import { BuildProgress } from '../../replicas/applications/schema.ts'

const responses = () => import('./responses.ts')

export const DIAGNOSTICS_ROUTES = {
  /**
   * `what` has the same meaning as for `GET /v1/why`. If `probe` is set, the agent also probes the
   * services and servers.
   */
  'GET /internal/facts': {
    rights: ['socket', 'cluster'],
    isCommand: false, // The handler itself omits log lines for callers that may not read them.
    query: z.object({ what: params.subject, probe: params.flag }),
    response: async () => (await responses()).HostFacts,
    hasSentences: true,
    responseBytesMax: 512 * KIB,
  },
  /**
   * `changed` names a load balancer whose view has changed. The receiving load balancer then fetches
   * that view.
   */
  'GET /internal/view': {
    rights: ['socket', 'cluster'],
    isCommand: false, // The handler itself omits log lines for callers that may not read them.
    query: z.object({ changed: params.subject }),
    response: async () => (await responses()).BalancerView,
    hasSentences: true,
    responseBytesMax: 512 * KIB,
    isForBalancers: true,
  },
  /**
   * When a host that isn't a load balancer gets `GET /v1/summary`, it calls this route on the load
   * balancers to build its response.
   */
  'GET /internal/cluster-view': {
    rights: ['socket', 'cluster'],
    isCommand: false, // The handler itself omits log lines for callers that may not read them.
    response: async () => (await responses()).ClusterView,
    hasSentences: true,
    responseBytesMax: 512 * KIB,
    isForBalancers: true,
  },
  'POST /internal/build-progress': {
    rights: ['socket'],
    query: z.object({ application: params.text }),
    body: BuildProgress,
    response: async () => z.object({}),
    isForBalancers: true,
  },
  'POST /internal/notify-test': {
    rights: ['socket'],
    response: async () => (await responses()).NotifyTest,
    isForBalancers: true,
  },
} as const satisfies InternalRoutes

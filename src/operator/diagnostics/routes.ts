import * as z from 'zod'
import { type InternalRoutes, KIB, params } from '../../cluster/api/server.ts'
import { BuildProgress } from '../../replicas/applications/schema.ts'

const responses = () => import('./responses.ts')

export const DIAGNOSTICS_ROUTES = {
  /** `what` is as for `GET /v1/why`. With `probe`, the agent also probes the services and servers. */
  'GET /internal/facts': {
    rights: ['socket', 'cluster'],
    isCommand: false, // the handler leaves out log lines
    query: z.object({ what: params.subject, probe: params.flag }),
    response: async () => (await responses()).HostFacts,
    hasSentences: true,
    responseBytesMax: 512 * KIB,
  },
  /** `changed` names a balancer whose own view has changed. This balancer then asks it. */
  'GET /internal/view': {
    rights: ['socket', 'cluster'],
    isCommand: false, // the handler leaves out log lines
    query: z.object({ changed: params.subject }),
    response: async () => (await responses()).BalancerView,
    hasSentences: true,
    responseBytesMax: 512 * KIB,
    isForBalancers: true,
  },
  /** Hosts that are no balancers ask this for `GET /v1/summary`. */
  'GET /internal/cluster-view': {
    rights: ['socket', 'cluster'],
    isCommand: false, // the handler leaves out log lines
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

import { type InternalRoutes, MIB } from '../../cluster/api/server.ts'

export const PROVIDER_ROUTES = {
  /** Returns this host's containers with labels, and the routes that they ask for. */
  'GET /internal/routes': {
    rights: ['socket', 'cluster'],
    isCommand: false,
    response: async () => (await import('./responses.ts')).LabeledRouteList,
    responseBytesMax: MIB,
  },
} as const satisfies InternalRoutes

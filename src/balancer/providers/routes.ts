import { type InternalRoutes, MIB } from '../../cluster/api/server.ts'

export const PROVIDER_ROUTES = {
  /** Returns this host's containers with labels, and the routes that they ask for. */
  'GET /internal/routes': {
    rights: ['socket', 'ring'],
    isCommand: false,
    answer: async () => (await import('./answers.ts')).LabeledRouteList,
    answerBytesMax: MIB,
  },
} as const satisfies InternalRoutes

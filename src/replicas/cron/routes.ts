import * as z from 'zod'
import { type InternalRoutes, params } from '../../cluster/api/server.ts'

export const SCHEDULE_ROUTES = {
  /** Returns the host for `muster run SERVICE`: this one if it can run the service, or else the first that can. */
  'GET /internal/run-host': {
    rights: ['socket'],
    query: z.object({ service: params.text }),
    response: async () => z.object({ node: z.string() }),
  },
  /** Starts a run of a scheduled service on this host, unless one runs on any host. */
  'POST /internal/run': {
    rights: ['socket', 'cluster'],
    isCommand: true,
    query: z.object({ service: params.text, user: params.optionalText }),
    response: 'RunReport',
  },
  /** Returns a run of this host that still runs, or has ended last. */
  'GET /internal/run': {
    rights: ['socket', 'cluster'],
    isCommand: false,
    query: z.object({ service: params.text, startMs: params.wholeNumber() }),
    response: 'RunReport',
  },
} as const satisfies InternalRoutes

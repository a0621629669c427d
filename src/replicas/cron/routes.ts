import * as z from 'zod'
import { type InternalRoutes, params } from '../../cluster/api/server.ts'

export const SCHEDULE_ROUTES = {
  /**
   * Chooses the host for `muster run SERVICE`. This host is preferred if it can run the service.
   * Otherwise, the first host that can run it is chosen.
   */
  'GET /internal/run-host': {
    rights: ['socket'],
    query: z.object({ service: params.text }),
    response: async () => z.object({ node: z.string() }),
  },
  /**
   * Starts a run of a scheduled service on this host, unless a run is already in progress on any host.
   */
  'POST /internal/run': {
    rights: ['socket', 'cluster'],
    isCommand: true,
    query: z.object({ service: params.text, user: params.optionalText }),
    response: 'RunReport',
  },
  /**
   * Returns the run that started on this host at `startMs`, if it is still in progress or was the last
   * to finish.
   */
  'GET /internal/run': {
    rights: ['socket', 'cluster'],
    isCommand: false,
    query: z.object({ service: params.text, startMs: params.wholeNumber() }),
    response: 'RunReport',
  },
} as const satisfies InternalRoutes

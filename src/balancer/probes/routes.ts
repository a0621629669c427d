import * as z from 'zod'
import type { InternalRoutes } from '../../cluster/api/server.ts'

/** Matches a request ID, or the random part of a probe's path. */
export const MARK = /^[\w.:;=+/@|-]{8,128}$/
export const MARKS_MAX = 64

/**
 * Asks which of the `marks` appeared in the access log during the last `agoMs` milliseconds. A mark is
 * a request ID, or the random part of a probe's path.
 */
export const ProbeQuery = z.object({
  marks: z.array(z.string().regex(MARK)).max(MARKS_MAX).readonly(),
  agoMs: z.int().min(0),
})

export const PROBE_ROUTES = {
  'POST /internal/probe-log': {
    rights: ['socket', 'cluster'],
    isCommand: false,
    isForBalancers: true,
    isIdempotent: true,
    body: ProbeQuery,
    response: async () => (await import('./responses.ts')).ProbeLog,
  },
} as const satisfies InternalRoutes

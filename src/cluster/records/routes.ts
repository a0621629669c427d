import * as z from 'zod'
import { type InternalRoutes, MIB } from '../api/server.ts'
import { RECORD_LIMITS } from '../tags/index.ts'

const WholeRecord = z.object({
  lines: z.array(z.string()).max(RECORD_LIMITS.entries),
  /**
   * The requested attachment. Only the member that owns the record sends it. The module that uses the
   * attachment must validate `document`.
   */
  attachment: z.object({ version: z.string().max(64), document: z.unknown() }).optional(),
})

export const RECORD_ROUTES = {
  /** Returns this agent's copy of a member's record. */
  'GET /internal/record': {
    rights: ['socket', 'cluster'],
    isCommand: false,
    query: z.object({ member: z.string(), attachment: z.string().optional() }),
    response: async () => WholeRecord,
    responseBytesMax: MIB + 2 * RECORD_LIMITS.bytes,
    showsSecrets: true, // masking secrets would change the record's digest
  },
} as const satisfies InternalRoutes

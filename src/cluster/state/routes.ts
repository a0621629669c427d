import * as z from 'zod'
import { type InternalRoutes } from '../api/server.ts'
import { STATE_LIMITS, StateEntry } from './entry.ts'

const ENTRIES_MAX = STATE_LIMITS.values + STATE_LIMITS.tombstones
/** `entries` is absent if the agent has the `digest` of the request. */
const StateEntries = z.object({ entries: z.array(StateEntry).max(ENTRIES_MAX).optional() })

export const STATE_ROUTES = {
  /** Adds entries to the shared state, and returns all entries of this agent. */
  'POST /internal/state': {
    rights: ['socket', 'cluster'],
    isCommand: false,
    body: z.object({
      digest: z.string().max(64), // the hash of the sender's entries
      // The length is checked first, because each wrong item takes time.
      entries: z.array(z.unknown()).max(STATE_LIMITS.entriesInRequest).pipe(z.array(StateEntry)),
    }),
    response: async () => StateEntries,
    responseBytesMax: (ENTRIES_MAX + 2) * STATE_LIMITS.entryBytes,
    showsSecrets: true,
  },
} as const satisfies InternalRoutes

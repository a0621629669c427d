import * as z from 'zod'
import { type InternalRoutes } from '../api/server.ts'
import { STATE_LIMITS, StateEntry } from './entry.ts'

const ENTRIES_MAX = STATE_LIMITS.values + STATE_LIMITS.tombstones
/**
 * The response to a sync. `entries` is omitted if this agent's digest already equals the `digest` in
 * the request.
 */
const StateEntries = z.object({ entries: z.array(StateEntry).max(ENTRIES_MAX).optional() })

export const STATE_ROUTES = {
  /** Adds entries to the shared state, and returns all entries of this agent. */
  'POST /internal/state': {
    rights: ['socket', 'cluster'],
    isCommand: false,
    body: z.object({
      digest: z.string().max(64), // the hash of the sender's entries
      // Check the array's length before its items, because validating a long list of invalid items is
      // slow.
      entries: z.array(z.unknown()).max(STATE_LIMITS.entriesInRequest).pipe(z.array(StateEntry)),
    }),
    response: async () => StateEntries,
    responseBytesMax: (ENTRIES_MAX + 2) * STATE_LIMITS.entryBytes,
    showsSecrets: true,
  },
} as const satisfies InternalRoutes

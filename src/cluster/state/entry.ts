import * as z from 'zod'
import type { Infer } from '../api/responses/common.ts'

/** The limits of the state that all hosts share. Agents with different limits would never agree. */
export const STATE_LIMITS = {
  entryBytes: 1_024, // the maximum size of an entry as JSON, with its key and its writer
  values: 1_024,
  /**
   * The most values that one node may write. That is enough for one balancer to drain each of 200 hosts
   * in two pools.
   */
  valuesOfWriter: 512,
  tombstones: 512,
  entriesInRequest: 50, // the most entries that fit into the body of a request
} as const

const oneLine = z.string().regex(/^\P{C}{1,256}$/u)

/** An entry of the state that all hosts share. */
export const StateEntry = z.object({
  key: oneLine,
  value: z.string().min(1).max(STATE_LIMITS.entryBytes).optional(), // JSON. Absent: the key is deleted
  /** The highest stamp of a key wins. It is the Unix time in milliseconds, or higher. */
  stamp: z.int().min(0),
  writer: oneLine, // the node that has written the entry. Each member can claim any name
})
export type StateEntry = Infer<typeof StateEntry>

import * as z from 'zod'
import type { Infer } from '../api/responses/common.ts'

/**
 * The size limits of the shared state. All agents must use the same limits, or their copies would never
 * converge.
 */
export const STATE_LIMITS = {
  entryBytes: 1_024, // the maximum size of an entry as JSON, with its key and its writer
  values: 1_024,
  /**
   * The maximum number of values that one node may write. This is enough for one load balancer to drain
   * 200 hosts in two pools each.
   */
  valuesOfWriter: 512,
  tombstones: 512,
  entriesInRequest: 50, // the maximum number of entries that fit in a request body
} as const

const oneLine = z.string().regex(/^\P{C}{1,256}$/u)

/** An entry of the state that all hosts share. */
export const StateEntry = z.object({
  key: oneLine,
  value: z.string().min(1).max(STATE_LIMITS.entryBytes).optional(), // JSON, or absent if the key was deleted
  /**
   * The time of the write in Unix milliseconds, increased if necessary to supersede an existing entry.
   * For each key, the entry with the highest stamp wins.
   */
  stamp: z.int().min(0),
  writer: oneLine, // the node that wrote the entry (unverified, so a member can claim any name)
})
export type StateEntry = Infer<typeof StateEntry>

import * as z from 'zod'
import { STATE_LIMITS } from './constants.ts'
import type { Infer } from './common.ts'

const oneLine = z.string().regex(/^\P{C}{1,256}$/u)

export const StateEntry = z
  .object({
    key: oneLine,
    value: z
      .string()
      .min(1)
      .max(STATE_LIMITS.entryBytes)
      .optional()
      .describe('JSON. Absent: the key is deleted.'),
    stamp: z
      .int()
      .min(0)
      .describe('The highest stamp of a key wins. It is the Unix time in milliseconds, or higher.'),
    writer: oneLine.describe('The node that has written the entry. Each member can claim any name.'),
  })
  .describe('An entry of the state that all hosts share.')
export type StateEntry = Infer<typeof StateEntry>

export const StateEntries = z.object({
  entries: z
    .array(StateEntry)
    .max(STATE_LIMITS.values + STATE_LIMITS.tombstones)
    .optional()
    .describe('Absent: this agent has the `digest` of the request.'),
})

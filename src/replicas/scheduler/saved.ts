import * as z from 'zod'

const amount = z.number().min(0)

const SavedService = z.object({
  name: z.string(),
  /** The memory of one replica. */
  bytes: amount.optional(),
})
export type SavedService = z.output<typeof SavedService>

/**
 * The scheduler's state file. It holds the facts that a restarted agent cannot get from the cluster at
 * once.
 */
export const SavedReplicas = z.object({
  /** The time of the save, by the wall clock. */
  atMs: amount,
  placement: z.unknown(),
  hasKnownPeers: z.boolean(),
  services: z.array(SavedService),
})
export type SavedReplicas = z.output<typeof SavedReplicas>

import * as z from 'zod'

const amount = z.number().min(0)

const SavedService = z.object({
  name: z.string(),
  /** The memory usage of one replica. */
  bytes: amount.optional(),
})
export type SavedService = z.output<typeof SavedService>

/**
 * The scheduler's state file. It holds the facts that a restarted agent can't immediately get from the
 * cluster.
 */
export const SavedReplicas = z.object({
  /** The wall-clock time at which the file was saved. */
  atMs: amount,
  placement: z.unknown(),
  hasKnownPeers: z.boolean(),
  services: z.array(SavedService),
})
export type SavedReplicas = z.output<typeof SavedReplicas>

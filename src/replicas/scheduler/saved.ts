import * as z from 'zod'

const amount = z.number().min(0)

const SavedService = z.object({
  name: z.string(),
  /** The number of the last deploy whose version this host has, and of the last complete one. */
  took: amount,
  complete: amount,
  isDeploying: z.boolean().optional(),
  /** The memory of one replica. */
  bytes: amount.optional(),
})
export type SavedService = z.output<typeof SavedService>

/** The facts that a host cannot learn again from the ring at once. */
export const SavedReplicas = z.object({
  /** The time of the save, by the wall clock. */
  atMs: amount,
  placement: z.unknown(),
  hasKnownPeers: z.boolean(),
  services: z.array(SavedService),
})
export type SavedReplicas = z.output<typeof SavedReplicas>

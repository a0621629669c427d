import * as z from 'zod'
import { type InternalRoutes, KIB, MIB, params } from '../../cluster/api/server.ts'
import { Problem, Snapshot } from './schema.ts'

export const PIECE_BYTES = 512 * KIB

const query = z.object({ application: params.text })
const token = z.hex().length(64)

export const BACKUP_ROUTES = {
  /**
   * Lists this host's snapshots of an application. `isBusy` is true until all requested snapshots have
   * been taken.
   */
  'GET /internal/backups': {
    rights: ['socket', 'cluster'],
    isCommand: false,
    query,
    response: async () =>
      z.object({
        snapshots: z.array(Snapshot),
        /** The latest snapshots that this host has written to its inbox on the backup host. */
        inInbox: z.array(Snapshot).optional(),
        problems: z.array(Problem.extend({ task: z.string(), isTest: z.boolean().optional() })),
        /** The alerts about this application's data, as text. */
        warnings: z.array(z.string().max(4_000)).max(100),
        /** Whether the application has data outside its volumes that isn't backed up. */
        dataOutside: z.enum(['none', 'found', 'unknown']),
        isBusy: z.boolean(),
        /** The tasks that are requested or running. */
        pending: z.array(z.string()).optional(),
      }),
    responseBytesMax: 4 * MIB,
  },
  /** Lists the snapshots in `backup.repository`. Empty on a host that doesn't upload there. */
  'GET /internal/offsite-backups': {
    rights: ['socket', 'cluster'],
    isCommand: true,
    query,
    response: async () => z.object({ snapshots: z.array(Snapshot) }),
    responseBytesMax: 16 * MIB,
  },
  /**
   * Asks this host to take its snapshots now. With `isPull`, asks it to pull snapshots from other hosts
   * instead, and with `isVerify`, to restore its latest snapshots as a test. `beforeChangeOf` asks only for a
   * snapshot of that volume.
   */
  'POST /internal/backups': {
    rights: ['socket', 'cluster'],
    isCommand: true,
    query: query.extend({
      isPull: params.flag,
      isVerify: params.flag,
      beforeChangeOf: params.text.optional(),
    }),
    response: async () => z.object({}),
  },
  /**
   * Lists the hosts of an application, for `muster backup`. `node` is missing for hosts that don't
   * respond.
   */
  'GET /internal/backup-hosts': {
    rights: ['socket'],
    query,
    response: async () =>
      z.object({
        hosts: z.array(z.object({ label: z.string(), node: z.string().optional() })),
        hasVolumes: z.boolean(),
      }),
  },
  /**
   * Reads part of an encrypted file in the restic repository, or part of the listing of one of the
   * repository's directories. The token selects this host's repository or the caller's inbox. With
   * `isOutgoing`, reads a file that this host wants to add to its own inbox.
   */
  'GET /internal/backup-file': {
    rights: ['cluster'],
    isCommand: false,
    query: query.extend({
      token,
      isOutgoing: params.flag,
      path: z
        .string()
        .regex(
          /^(config|(keys|locks|index|snapshots)\/|(keys|locks|index|snapshots|data)\/[0-9a-f]{64})$/,
        ),
      offset: params.wholeNumber(),
      length: params.wholeNumber(z.int().max(PIECE_BYTES)),
    }),
    response: async () =>
      z.object({
        size: z
          .int()
          .min(0)
          .max(256 * MIB),
        base64: z.string(),
      }),
    responseBytesMax: MIB,
    showsSecrets: true,
  },
  /** Asks this host to fetch a file from the caller, and to add it to the caller's inbox. Or removes a lock from it. */
  'POST /internal/backup-file': {
    rights: ['cluster'],
    isCommand: false,
    query: query.extend({
      token,
      path: z.string().regex(/^(config|(keys|locks|index|snapshots|data)\/[0-9a-f]{64})$/),
      isUnlock: params.flag,
    }),
    response: async () => z.object({}),
  },
} as const satisfies InternalRoutes

import * as z from 'zod'
import { type InternalRoutes, KIB, MIB, params } from '../../cluster/api/server.ts'
import { Problem, Snapshot } from './schema.ts'

export const PIECE_BYTES = 512 * KIB

const query = z.object({ application: params.text })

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
        problems: z.array(Problem.extend({ task: z.string(), isTest: z.boolean().optional() })),
        /** The alerts about this application's data, as text. */
        warnings: z.array(z.string().max(4_000)).max(100),
        /** Whether the application has data outside its volumes, which no snapshot contains. */
        dataOutside: z.enum(['none', 'found', 'unknown']),
        isBusy: z.boolean(),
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
   * instead, and with `isVerify`, to restore its latest snapshots as a test.
   */
  'POST /internal/backups': {
    rights: ['socket', 'cluster'],
    isCommand: true,
    query: query.extend({ isPull: params.flag, isVerify: params.flag }),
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
   * repository's directories.
   */
  'GET /internal/backup-file': {
    rights: ['cluster'],
    isCommand: false,
    query: query.extend({
      token: z.hex().length(64),
      path: z
        .string()
        .regex(/^(config|(keys|index|snapshots)\/|(keys|index|snapshots|data)\/[0-9a-f]{64})$/),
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
} as const satisfies InternalRoutes

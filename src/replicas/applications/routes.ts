import * as z from 'zod'
import { type InternalRoutes, params } from '../../cluster/api/server.ts'
import { STAGES } from '../../cluster/api/index.ts'

const deployNumber = params.wholeNumber(z.int().min(1))
const release = z.string().regex(/^[0-9a-f]{12,28}$/, 'must be a release ID')
const volumesQuery = z.object({ application: params.text, isQuick: params.flag })
const responses = () => import('./responses.ts')

export const APPLICATION_ROUTES = {
  'GET /internal/application': {
    rights: ['socket'],
    query: z.object({ application: params.text }),
    response: async () => (await responses()).ApplicationHost,
    showsSecrets: true,
  },
  /**
   * Validates a release that is installed on this host. If `number` is given, also allows the deploy
   * with that number to run the release.
   */
  'POST /internal/offer': {
    rights: ['socket'],
    query: z.object({
      application: params.text,
      release,
      number: deployNumber.optional(),
      commit: params.optionalShortText,
      subject: params.optionalShortText,
      user: params.optionalText,
      keepsDatabases: params.flag,
      databases: release.optional(),
      isForBuild: params.flag,
      isReplaced: params.flag, // root has replaced the file of this release
    }),
    response: async () => z.object({}),
  },
  /** Responds once the firewall has been updated. Every build waits for this. */
  'POST /internal/firewall': {
    rights: ['socket'],
    response: async () => z.object({}),
    isIdempotent: true,
  },
  /** Makes this host forget an application's deploys. Its files are left to the caller. */
  'POST /internal/forget': {
    rights: ['socket'],
    query: z.object({ application: params.text }),
    response: async () => z.object({}),
    isIdempotent: true,
  },
  /**
   * Installs a cluster key, uses it, or removes all others. Unlike `muster keys`, it only affects this
   * host, so that the key never travels through the cluster.
   */
  'POST /internal/cluster-key': {
    rights: ['socket'],
    body: z.object({ phase: z.enum(['install', 'use', 'only']), key: z.base64() }),
    response: async () => z.object({}),
    isIdempotent: true,
  },
  'GET /internal/old-transfers': {
    rights: ['socket'],
    query: z.object({ application: params.text }),
    response: async () => (await responses()).OldTransfers,
  },
  /** Describes what would be lost if each host failed, for one application or for all of them. */
  'GET /internal/single-points': {
    rights: ['socket'],
    query: z.object({ application: params.optionalText }),
    response: async () => (await responses()).SinglePoints,
  },
  /**
   * Lists the volumes on all hosts of an application. With `isQuick`, it waits only briefly for their
   * sizes.
   */
  'GET /internal/volumes': {
    rights: ['socket'],
    query: volumesQuery,
    response: async () => (await responses()).VolumeList,
  },
  'GET /internal/own-volumes': {
    rights: ['socket', 'cluster'],
    isCommand: false,
    query: volumesQuery,
    response: async () => (await responses()).OwnVolumes,
    responseBytesMax: 256 * 1024,
  },
  'GET /internal/own-usage': {
    rights: ['socket', 'cluster'],
    isCommand: false,
    query: z.object({ application: params.text }),
    response: async () => (await responses()).OwnUsage,
  },
  /** Opens, renews, advances or closes the lease for an offered release on this host. */
  'POST /internal/lease': {
    rights: ['socket', 'cluster'],
    isCommand: true,
    query: z.object({
      application: params.text,
      number: deployNumber,
      release,
      job: z.string().regex(/^[\w.-]{1,128}$/), // the host that runs the deploy job
      stage: z.enum([...STAGES, 'complete', 'closed']), // `closed` makes the host roll back
      // The services whose new version is tested on this host before the other hosts get it. This host
      // switches them to the new release right away, and runs at least one replica of each.
      tries: z
        .string()
        .transform(names => names.split(',').filter(name => name !== ''))
        .optional(),
    }),
    response: async () => (await responses()).LeaseReport,
    isIdempotent: true,
  },
  'GET /internal/service-context': {
    rights: ['socket'],
    query: z.object({ service: params.text }),
    response: async () => (await responses()).ServiceContext,
    showsSecrets: true,
  },
} as const satisfies InternalRoutes

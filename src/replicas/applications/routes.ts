import * as z from 'zod'
import { type InternalRoutes, params } from '../../cluster/api/server.ts'
import { STAGES } from '../../cluster/api/index.ts'

const deployNumber = params.wholeNumber(z.int().min(1))
const release = z.string().regex(/^[0-9a-f]{12}$/, 'takes the id of a release')
const answers = () => import('./answers.ts')

export const APPLICATION_ROUTES = {
  'GET /internal/application': {
    rights: ['socket'],
    query: z.object({ application: params.text }),
    answer: async () => (await answers()).ApplicationHost,
    showsSecrets: true,
  },
  /** Checks a release in this host's files. With `number`, also allows its deploy. */
  'POST /internal/offer': {
    rights: ['socket'],
    query: z.object({
      application: params.text,
      release,
      number: deployNumber.optional(),
      commit: params.optionalShortText,
      user: params.optionalText,
      keepsDatabases: params.flag,
    }),
    answer: async () => (await answers()).OfferReport,
  },
  /** Opens, renews, advances or ends the trial of an offered release on this host. */
  'POST /internal/trial': {
    rights: ['socket', 'ring'],
    isCommand: true,
    query: z.object({
      application: params.text,
      number: deployNumber,
      release,
      job: z.string().regex(/^[\w.-]{1,128}$/), // the host that runs the job
      stage: z.enum([...STAGES, 'complete', 'closed']), // `closed`: the host goes back
    }),
    answer: async () => (await answers()).TrialReport,
    isIdempotent: true,
  },
  'GET /internal/service-context': {
    rights: ['socket'],
    query: z.object({ service: params.text }),
    answer: async () => (await answers()).ServiceContext,
    showsSecrets: true,
  },
} as const satisfies InternalRoutes

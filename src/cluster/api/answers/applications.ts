import * as z from 'zod'
import { boolean, type Infer, integer, text, texts } from './common.ts'
import { STAGES } from './constants.ts'

const stage = z.enum(STAGES)
const name = text.regex(/^[\w-]{1,48}$/)

export const ApplicationDeploy = z.object({
  number: integer.describe('It rises with each deploy, also with a rollback.'),
  release: text.describe('The id of the release.'),
  commit: text.optional(),
  user: text,
  atMs: integer,
  keepsDatabases: boolean.optional().describe('It is a rollback, which changes no database.'),
})
export type ApplicationDeploy = Infer<typeof ApplicationDeploy>

export const ApplicationReport = z
  .object({
    name: text,
    complete: z
      .array(ApplicationDeploy)
      .describe('The releases of this host. The first one is in force.'),
    offers: z.array(ApplicationDeploy),
    trial: ApplicationDeploy.extend({ stage, node: text.describe('The host that runs the job.') })
      .optional()
      .describe('The deploy that is open now.'),
    inRing: ApplicationDeploy.pick({ number: true, release: true })
      .optional()
      .describe('The last complete deploy, as the shared state has it.'),
    isOutdated: boolean.describe('This host has missed a deploy.'),
    problem: text.optional().describe('Why the release that should run is not in force.'),
  })
  .describe('An application on one host.')
export type ApplicationReport = Infer<typeof ApplicationReport>

export const ApplicationHost = z
  .object({
    application: ApplicationReport,
    node: text,
    ip: text,
    port: integer.describe('The port of gossip.'),
    isBalancer: boolean,
    httpPort: integer.optional().describe('The port of the frontend that gets the domains of pools.'),
    httpsPort: integer.optional(),
    stateDir: text,
    ringKey: text.optional().describe('In base64.'),
    balancerKey: text.optional(),
  })
  .describe('All that `muster deploy` must know of a host. It gives the keys to new hosts.')
export type ApplicationHost = Infer<typeof ApplicationHost>

export const OfferReport = z.object({
  databases: texts.describe('The running databases that the release restarts or stops.'),
})

export const TrialReport = z.object({
  services: z
    .array(
      z.object({
        name,
        pool: name.optional(),
        stage: stage.describe('The stage in which it switches.'),
        hasPreDeploy: boolean.describe('It has a command `pre_deploy`.'),
        isNew: boolean,
        isChanged: boolean.describe('It is new, or differs from the complete release of this host.'),
      }),
    )
    .max(100)
    .describe('The services of the tried release on this host. Empty after the stage `open`.'),
})
export type TrialReport = Infer<typeof TrialReport>

const counts = { requests: integer, errors: integer }

export const PoolErrors = z
  .object({
    servers: z
      .array(z.object({ node: text, address: text, ...counts }))
      .describe('The requests of each server since its start, and its answers with a status 5xx.'),
    recent: z.object(counts).describe('The last 10 s of the pool, or its last 20 requests.'),
  })
  .describe('The counts by which a deploy judges a release.')
export type PoolErrors = Infer<typeof PoolErrors>

export const ServiceContext = z
  .object({
    user: text.optional(),
    cwd: text.optional(),
    env: z.record(text, text),
    image: text.optional(),
    entrypoint: texts.optional(),
    volumes: texts.optional(),
    networks: texts.optional(),
    dockerSocket: text,
  })
  .describe('The user, folder, variables and image of a service, for `muster run`.')
export type ServiceContext = Infer<typeof ServiceContext>

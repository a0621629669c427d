import * as z from 'zod'
import { boolean, type Infer, integer, text } from './common.ts'
import { STAGES } from './constants.ts'

export const ApplicationDeploy = z.object({
  number: integer.describe('It rises with each deploy, also with a rollback.'),
  release: text.describe('The first 12 digits name the release. The others stand for its hosts.'),
  commit: text.optional(),
  user: text,
  atMs: integer,
  keepsDatabases: boolean.optional().describe('It is a rollback, which changes no database.'),
  isLeft: boolean.optional().describe('A rollback has left this release.'),
})
export type ApplicationDeploy = Infer<typeof ApplicationDeploy>

export const ApplicationReport = z
  .object({
    name: text,
    complete: z
      .array(ApplicationDeploy)
      .describe('The releases of this host. The first one is active.'),
    offers: z.array(ApplicationDeploy),
    lease: ApplicationDeploy.extend({
      stage: z.enum(STAGES),
      node: text.describe('The host that runs the job.'),
    })
      .optional()
      .describe('The deploy that is open now.'),
    inCluster: ApplicationDeploy.pick({ number: true, release: true })
      .optional()
      .describe('The last complete deploy, as the shared state has it.'),
    isOutdated: boolean.describe('This host has missed a deploy.'),
    problem: text.optional().describe('Why the release that should run is not active.'),
  })
  .describe('An application on one host.')
export type ApplicationReport = Infer<typeof ApplicationReport>

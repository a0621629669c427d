import * as z from 'zod'
import { boolean, type Infer, integer, number, text, texts } from './common.ts'
import { STAGES } from './constants.ts'
import { ScheduleReport } from './schedules.ts'

export const ApplicationDeploy = z.object({
  number: integer.describe('It rises with each deploy, also with a rollback.'),
  release: text.describe('The first 12 digits name the release. The others stand for its hosts.'),
  commit: text.optional(),
  subject: text.optional().describe("The first line of the commit's message."),
  user: text,
  atMs: integer,
  keepsDatabases: boolean.optional().describe('It is a rollback, which changes no database.'),
  databases: text.optional().describe('The release whose databases run after a restore or an upgrade.'),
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
    isFenced: boolean
      .optional()
      .describe('Another host has taken over its data, so it runs no service here.'),
    problem: text.optional().describe('Why the release that should run is not active.'),
  })
  .describe('An application on one host.')
export type ApplicationReport = Infer<typeof ApplicationReport>

export const ReportDeploy = ApplicationDeploy.omit({ isLeft: true })
  .extend({
    release: text,
    outcome: z
      .enum(['running', 'complete', 'failed', 'rolled back', 'unknown'])
      .describe(
        '`rolled back`: it was complete, and a rollback has left it. `unknown`: this balancer has missed its end.',
      ),
    reason: text.optional().describe('Why it is not complete.'),
    buildLines: texts
      .optional()
      .describe(
        'The last lines of a build that runs, or has failed. Such a deploy has no release. Empty in the report.',
      ),
  })
  .describe('A deploy, and how it has ended.')
export type ReportDeploy = Infer<typeof ReportDeploy>

export const ReportApplication = z
  .object({
    name: text,
    domains: texts.describe('For example `https://shop.example.org`. `*` stands for any name.'),
    pools: texts.describe('Those with static files are last.'),
    active: ReportDeploy.optional().describe('Absent until a deploy is complete.'),
    newer: ReportDeploy.optional().describe('The last deploy, if it is not the active one.'),
  })
  .describe('An application that `muster deploy` has put on this balancer.')
export type ReportApplication = Infer<typeof ReportApplication>

export const ReportReplica = z.object({
  host: text,
  state: text.describe(
    'The state of its service, such as `ready` or `backoff`. `out`, `drained` or `draining` if it is ready, but not in traffic. `unknown` if its host does not answer.',
  ),
  note: text.describe('The reason for the state. Can be empty.'),
})
export type ReportReplica = Infer<typeof ReportReplica>

export const ReportService = z
  .object({
    name: text.describe("As in the application's file."),
    pool: text.optional(),
    variables: texts.describe('Only their names.'),
    replicas: z.array(ReportReplica).describe('Sorted by host.'),
    schedule: ScheduleReport.optional().describe('Only for a scheduled service. It has no replicas.'),
  })
  .describe('A service of the active release.')
export type ReportService = Infer<typeof ReportService>

export const VolumeReport = z
  .object({
    application: text,
    name: text,
    host: text.describe("Its name in the application's file."),
    bytes: integer.optional(),
    snapshotMs: integer
      .optional()
      .describe('The snapshot on its own host has all writes before this time.'),
    copyMs: integer.optional().describe('The same for the copy on another host.'),
    offsiteMs: integer.optional().describe('The same for `backup.repository`.'),
  })
  .describe('A volume that is in use, and its backups.')
export type VolumeReport = Infer<typeof VolumeReport>

export const HostUsage = z
  .object({
    host: text,
    cpus: number.min(0).optional().describe('1 is one whole core. Absent without a slice.'),
    memoryBytes: integer
      .min(0)
      .optional()
      .describe('Without the cache of files. Absent without a slice.'),
    diskBytes: integer
      .min(0)
      .optional()
      .describe('Its releases, volumes and backups. Counted at most each 5 minutes.'),
  })
  .describe('The resources that an application takes on one host.')
export type HostUsage = Infer<typeof HostUsage>

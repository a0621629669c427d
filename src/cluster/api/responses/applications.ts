import * as z from 'zod'
import { boolean, type Infer, integer, number, text, texts } from './common.ts'
import { STAGES } from './constants.ts'
import { ScheduleReport } from './schedules.ts'

export const ApplicationDeploy = z.object({
  number: integer.describe('A number that increases with every deploy, including rollbacks.'),
  release: text.describe(
    'The first 12 digits identify the release, and the remaining digits identify its hosts.',
  ),
  commit: text.optional(),
  subject: text.optional().describe('The first line of the commit message.'),
  user: text,
  atMs: integer,
  keepsDatabases: boolean
    .optional()
    .describe('True if the deploy is a rollback, which leaves the databases unchanged.'),
  databases: text
    .optional()
    .describe('After a restore or an upgrade, the release that defines the running databases.'),
  isLeft: boolean.optional().describe('True if this release was rolled back.'),
})
export type ApplicationDeploy = Infer<typeof ApplicationDeploy>

export const ApplicationReport = z
  .object({
    name: text,
    complete: z
      .array(ApplicationDeploy)
      .describe('The releases on this host. The first one is the active release.'),
    offers: z.array(ApplicationDeploy),
    lease: ApplicationDeploy.extend({
      stage: z.enum(STAGES),
      node: text.describe('The host that is running the deploy.'),
    })
      .optional()
      .describe('The deploy that is currently in progress.'),
    inCluster: ApplicationDeploy.pick({ number: true, release: true })
      .optional()
      .describe("The last completed deploy, according to the cluster's shared state."),
    isOutdated: boolean.describe('True if this host missed a deploy.'),
    isFenced: boolean
      .optional()
      .describe(
        "True if another host took over the application's data, so none of its services run on this host.",
      ),
    problem: text.optional().describe('The reason why the expected release is not active.'),
  })
  .describe('An application on one host.')
export type ApplicationReport = Infer<typeof ApplicationReport>

export const ReportDeploy = ApplicationDeploy.omit({ isLeft: true })
  .extend({
    release: text,
    outcome: z
      .enum(['running', 'complete', 'failed', 'rolled back', 'unknown'])
      .describe(
        '`rolled back` means that the deploy completed, but was later rolled back. `unknown` means that this load balancer missed the end of the deploy.',
      ),
    reason: text.optional().describe('The reason why the deploy is not complete.'),
    buildLines: texts
      .optional()
      .describe(
        "The last lines of build output, if the build is still running or failed. In both cases, the deploy has no release. The list is empty in the dashboard's report.",
      ),
  })
  .describe('A deploy and its outcome.')
export type ReportDeploy = Infer<typeof ReportDeploy>

export const ReportApplication = z
  .object({
    name: text,
    domains: texts.describe(
      "The application's domains, for example `https://shop.example.org`. `*` stands for any domain.",
    ),
    pools: texts.describe("The application's pools. Pools that serve static files come last."),
    active: ReportDeploy.optional().describe(
      'The deploy of the active release. Absent until the first deploy completes.',
    ),
    newer: ReportDeploy.optional().describe('The most recent deploy, if it is not the active one.'),
  })
  .describe('An application that was deployed to this load balancer with `muster deploy`.')
export type ReportApplication = Infer<typeof ReportApplication>

export const ReportReplica = z.object({
  host: text,
  state: text.describe(
    "The state of the replica's service, such as `ready` or `backoff`. It is `out`, `drained` or `draining` if the replica is ready but out of rotation, and `unknown` if its host doesn't answer.",
  ),
  note: text.describe('Why the replica is in this state. May be empty.'),
})
export type ReportReplica = Infer<typeof ReportReplica>

export const ReportService = z
  .object({
    name: text.describe("The service's name in `muster.yaml`."),
    pool: text.optional(),
    variables: texts.describe(
      "The names of the service's environment variables, without their values.",
    ),
    replicas: z.array(ReportReplica).describe("The service's replicas, sorted by host."),
    schedule: ScheduleReport.optional().describe(
      'Only present for a scheduled job, which has no replicas.',
    ),
  })
  .describe('A service of the active release.')
export type ReportService = Infer<typeof ReportService>

export const VolumeReport = z
  .object({
    application: text,
    name: text,
    host: text.describe('The host that stores the volume, as written in `muster.yaml`.'),
    bytes: integer.optional(),
    snapshotMs: integer
      .optional()
      .describe("The snapshot on the volume's own host contains all writes made before this time."),
    copyMs: integer
      .optional()
      .describe('The copy on the backup host contains all writes made before this time.'),
    offsiteMs: integer
      .optional()
      .describe('The copy in `backup.repository` contains all writes made before this time.'),
    verifiedMs: integer.optional().describe('When a test restore of a snapshot last passed.'),
  })
  .describe('A volume that is in use, and its backups.')
export type VolumeReport = Infer<typeof VolumeReport>

export const HostUsage = z
  .object({
    host: text,
    cpus: number
      .min(0)
      .optional()
      .describe('CPU usage, where 1 is one full core. Absent if the application has no systemd slice.'),
    memoryBytes: integer
      .min(0)
      .optional()
      .describe(
        'Memory usage, excluding the file cache. Absent if the application has no systemd slice.',
      ),
    diskBytes: integer
      .min(0)
      .optional()
      .describe(
        "The disk space used by the application's releases, volumes and backups. It is measured at most every 5 minutes.",
      ),
  })
  .describe('The resources that an application uses on one host.')
export type HostUsage = Infer<typeof HostUsage>

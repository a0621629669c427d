import * as z from 'zod'
import { boolean, type Infer, integer, text, texts } from '../../cluster/api/responses/common.ts'
import { ApplicationReport, HostUsage } from '../../cluster/api/responses/applications.ts'
import { STAGES } from '../../cluster/api/index.ts'

const name = text.regex(/^[\w-]{1,48}$/)

/**
 * Everything that `muster deploy` needs to know about a host. It includes the secret keys, which the
 * deploy passes on to new hosts.
 */
export const ApplicationHost = z.object({
  application: ApplicationReport,
  node: text,
  ip: text,
  port: integer, // the gossip port
  isBalancer: boolean,
  httpPort: integer.optional(), // the port of the frontend that serves the pools' domains
  httpsPort: integer.optional(),
  withApplication: texts, // the members that announce a deploy of the application
  applicationsByMember: z.record(text, texts).optional(), // without removed applications
  hasOwnSettings: boolean.optional(), // true if the agent's own configuration has services or pools
  hasFailoverHook: boolean.optional(),
  stateDir: text,
  dockerSocket: text.optional(),
  clusterKey: text.optional(), // in base64
  balancerKey: text.optional(),
})
export type ApplicationHost = Infer<typeof ApplicationHost>

/**
 * Counts the uploads and downloads that one host's old instances were still serving after a deploy
 * replaced those instances.
 */
export const OldTransfers = z.object({
  moving: integer,
  cutOff: integer,
  isComplete: boolean, // false if a load balancer didn't respond
})
export type OldTransfers = Infer<typeof OldTransfers>

export const SinglePoints = z.object({
  lines: texts,
  // The other members that this host reaches at a public address, and therefore unencrypted.
  publicMembers: texts,
})

const Domain = z.object({
  name: text.regex(/^[\w.*-]{1,253}(\/[\w.~/-]{1,250})?$/), // includes the path, but not `http://`
  isHttps: boolean,
  pool: name,
  oldPool: name.optional(), // the pool of the last completed release that can serve the domain
})
export type Domain = Infer<typeof Domain>

export const LeaseReport = z.object({
  isWorking: boolean, // true while the host is still working toward the requested stage
  /** The new release's services on this host. Empty unless the request was for the `open` stage. */
  services: z
    .array(
      z.object({
        name,
        pool: name.optional(),
        stage: z.enum(STAGES), // the stage in which the service switches to the new release
        hasPreDeploy: boolean, // whether the service has a `pre_deploy` command
        isScheduled: boolean, // a scheduled service has no instance that a deploy could test or wait for
        isNew: boolean,
        isChanged: boolean, // the service is new, or differs from this host's last completed release
        // The services that must exit before this service starts on their volume.
        replaces: z.array(name).optional(),
        replicas: integer, // the number of replicas that this host currently runs
      }),
    )
    .max(100),
  /** The domains of the release being tested. Only load balancers report domains. */
  domains: z.array(Domain).max(1_000).optional(),
})
export type LeaseReport = Infer<typeof LeaseReport>

/** The user, working directory, environment variables and image of a service, for `muster run`. */
export const ServiceContext = z.object({
  application: text.optional(),
  /** The systemd slice to run a container in. */
  slice: text.optional(),
  noNewPrivileges: z.boolean().optional(),
  user: text.optional(),
  cwd: text.optional(),
  writableLayer: text.optional(),
  hostPaths: texts.optional(),
  env: z.record(text, text),
  image: text.optional(),
  entrypoint: texts.optional(),
  volumes: texts.optional(),
  networks: texts.optional(),
  dockerSocket: text,
})
export type ServiceContext = Infer<typeof ServiceContext>

const StoredVolume = z.object({
  name: text.max(4_096),
  generation: integer.optional(), // absent if the volume isn't in the volume table
  state: z.enum(['used', 'lost', 'unused', 'unknown']), // `unknown` if the release can't be read
  usedBy: z.array(name).max(100),
  folder: text.max(4_096).optional(),
  bytes: integer.min(0).optional(), // absent if measuring the size timed out
})
export type StoredVolume = Infer<typeof StoredVolume>

export const OwnVolumes = z.object({ volumes: z.array(StoredVolume) })

/**
 * An application's volumes on all of its hosts. Hosts are identified by their labels in `muster.yaml`.
 */
export const VolumeList = z.object({
  volumes: z.array(StoredVolume.extend({ host: text })),
  silentHosts: texts,
})
export type VolumeList = Infer<typeof VolumeList>

export const OwnUsage = HostUsage.omit({ host: true }).extend({
  volumes: z.array(z.object({ name: text, bytes: integer.min(0) })).optional(),
})
export type OwnUsage = Infer<typeof OwnUsage>

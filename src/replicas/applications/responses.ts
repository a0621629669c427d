import * as z from 'zod'
import { boolean, type Infer, integer, text, texts } from '../../cluster/api/responses/common.ts'
import { ApplicationReport, HostUsage } from '../../cluster/api/responses/applications.ts'
import { STAGES } from '../../cluster/api/index.ts'

const name = text.regex(/^[\w-]{1,48}$/)

/** All that `muster deploy` must know of a host. It gives the keys to new hosts. */
export const ApplicationHost = z.object({
  application: ApplicationReport,
  node: text,
  ip: text,
  port: integer, // the port of gossip
  isBalancer: boolean,
  httpPort: integer.optional(), // the port of the frontend that gets the domains of pools
  httpsPort: integer.optional(),
  withApplication: texts, // the members that announce a deploy of the application
  hasFailoverHook: boolean.optional(),
  stateDir: text,
  dockerSocket: text.optional(),
  clusterKey: text.optional(), // in base64
  balancerKey: text.optional(),
})
export type ApplicationHost = Infer<typeof ApplicationHost>

/** The uploads and downloads of the instances that a deploy has replaced on one host. */
export const OldTransfers = z.object({
  moving: integer,
  cutOff: integer,
  isComplete: boolean, // false if a balancer has not answered
})
export type OldTransfers = Infer<typeof OldTransfers>

export const SinglePoints = z.object({
  lines: texts,
  publicMembers: texts, // the other members that this host reaches at a public address, so in clear
})

const Domain = z.object({
  name: text.regex(/^[\w.*-]{1,253}(\/[\w.~/-]{1,250})?$/), // without `http://`, but with its path
  isHttps: boolean,
  pool: name,
  oldPool: name.optional(), // the pool of the complete release that can answer for the domain
})
export type Domain = Infer<typeof Domain>

export const LeaseReport = z.object({
  isWorking: boolean, // the host has not reached the stage yet, and works on it
  /** The services of the tried release on this host. Empty after the stage `open`. */
  services: z
    .array(
      z.object({
        name,
        pool: name.optional(),
        stage: z.enum(STAGES), // the stage in which it switches
        hasPreDeploy: boolean, // it has a command `pre_deploy`
        isScheduled: boolean, // it has no instance that a deploy could try or wait for
        isNew: boolean,
        isChanged: boolean, // it is new, or differs from the complete release of this host
        replaces: z.array(name).optional(), // the services that end before it starts on their volume
        replicas: integer, // the number that this host runs now
      }),
    )
    .max(100),
  /** The domains of the tried release. Only a balancer has any. */
  domains: z.array(Domain).max(1_000).optional(),
})
export type LeaseReport = Infer<typeof LeaseReport>

/** The user, folder, variables and image of a service, for `muster run`. */
export const ServiceContext = z.object({
  application: text.optional(),
  /** The slice for a container. */
  slice: text.optional(),
  noNewPrivileges: z.boolean().optional(),
  user: text.optional(),
  cwd: text.optional(),
  writableLayer: text.optional(),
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
  generation: integer.optional(), // absent if the table does not know it
  state: z.enum(['used', 'lost', 'unused']),
  usedBy: z.array(name).max(100),
  folder: text.max(4_096).optional(),
  bytes: integer.min(0).optional(), // absent if it was not counted in time
})
export type StoredVolume = Infer<typeof StoredVolume>

export const OwnVolumes = z.object({ volumes: z.array(StoredVolume) })

/** It names each host by its label in the application's file. */
export const VolumeList = z.object({
  volumes: z.array(StoredVolume.extend({ host: text })),
  silentHosts: texts,
})
export type VolumeList = Infer<typeof VolumeList>

export const OwnUsage = HostUsage.omit({ host: true }).extend({
  volumes: z.array(z.object({ name: text, bytes: integer.min(0) })).optional(),
})
export type OwnUsage = Infer<typeof OwnUsage>

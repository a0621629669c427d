/** A host's description of itself. It gets into the settings of other hosts, and into URLs that the laptop requests. */
import coerce from 'semver/functions/coerce.js'
import * as z from 'zod'
import { APPLICATION_KEYS } from '../../application/index.ts'
import { hostNamesOf } from '../../balancer/haproxy/index.ts'
import { groupBy, MusterError } from '../../base/tools/index.ts'
import { poolName } from '../../base/tools/schema.ts'
import { ApplicationReport } from '../../cluster/api/responses/applications.ts'
import { service } from '../../host/supervisor/schema.ts'
import { Engine } from '../../host/volumes/schema.ts'
import { ApplicationHost } from '../../replicas/applications/responses.ts'
import {
  APPLICATION_NAME,
  hasRoutes,
  PublicIps,
  Release,
  TreeName,
  VolumeTable,
  WrittenFiles,
} from '../../replicas/applications/schema.ts'
import { BackupSettings, Snapshot } from '../../replicas/backups/schema.ts'
import { Peer, Tunnel } from './tunnel.ts'

const ip = z.union([z.ipv4(), z.ipv6()])
const port = z.int().min(1).max(65_535)
const texts = z.array(z.string())
const ipsByLabel = z.record(z.string(), ip)

/** The output of `survey.sh`. */
export const System = z.object({
  /** Such as `debian 12`. */
  name: z.string(),
  hostname: z.string(),
  /** Debian's name for the architecture, such as `amd64`. */
  cpu: z.string().regex(/^[\w-]*$/),
  ips: z.array(ip),
  freeKib: z.number(),
  /** The version of the Node that runs Muster, such as `v24.1.0`. */
  node: z.string(),
  /** Muster's package. `isBroken`: a power loss has ended its installation. */
  muster: z.object({ version: z.string(), isBroken: z.boolean() }).optional(),
  has: z.array(z.enum(['systemd', 'configuration', 'wireguard'])),
  programs: texts,
  /** The packages of apt, and the runtimes. */
  packages: texts,
  listeners: z.array(z.object({ port, program: z.string().optional() })),
  /** The versions that apt has installed, or would install, such as `{ python: '3.11.2' }`. */
  languages: z.record(z.string(), z.string().optional()),
})
export type System = z.output<typeof System>

/** A volume as a host sees it now. */
const FoundVolume = z.object({
  hasFiles: z.boolean(),
  /** True if it is missing, or if `Volumes.inspect` calls it lost. */
  isLost: z.boolean(),
  /** Why its contents can't be replaced, if they can't. */
  obstacle: z.enum(['bind-mount-has-files', 'mount-point', 'other-driver', 'unsafe-parent']).optional(),
  /** Set if the next release has a pulled image that hasn't run on its files: under another `name`, or under the same `tag`. */
  newImage: z.enum(['name', 'tag']).optional(),
  /** With `newImage`: the room that its disk lacks for a copy, in bytes. */
  lacksBytes: z.number().optional(),
  /** For a bind mount: the other applications that write to the same files. */
  sharedWith: z.array(z.string().regex(APPLICATION_NAME)).optional(),
  /** Its size, if its first backup is to come. */
  bytes: z.number().optional(),
  /** The major version of its files, if PostgreSQL gets a new image. */
  postgresMajor: z.int().optional(),
  /** The result of `credentialsOf` for the server that has last run on it. */
  credentials: z.record(z.string(), z.string()).optional(),
})

const Service = z.looseObject(service.in.shape)
const DataMount = z.object({
  volume: z.string(),
  target: z.string(),
  isReadOnly: z.boolean(),
  engine: Engine,
})
const { hosts: _, ...declared } = APPLICATION_KEYS
const ReleaseContent = z.object({
  hosts: ipsByLabel.optional(),
  balancers: z.array(ip).optional(),
  origin: z
    .object({
      services: z.array(
        z.object({ written: z.object({ ...declared, name: poolName, settings: Service }) }),
      ),
    })
    .optional(),
  settings: z.object({
    services: z.record(z.string(), Service.extend({ mounts: z.array(DataMount).optional() })),
    balancer: z
      .object({
        pools: z.record(
          z.string(),
          z.object({ domains: declared.domains, redirect_from: declared.domains }),
        ),
      })
      .optional(),
  }),
})
const CheckedRelease = Release.refine(release => ReleaseContent.safeParse(release).success)

/** Says where an application runs, and what one host has of it. */
const Summary = z.object({
  name: z.string().regex(APPLICATION_NAME),
  hosts: ipsByLabel,
  balancers: z.array(ip),
  domains: texts,
  ports: z.array(port),
  lacks: texts,
  hasRoutes: z.boolean(),
})
export type ApplicationSummary = z.output<typeof Summary>

export function summaryOf(name: string, release: Release): ApplicationSummary {
  const { hosts = {}, balancers = [], lacks = [], origin, settings } = release
  const [domains, ports] = [
    hostNamesOf(settings.balancer?.pools ?? {}),
    Object.values(origin?.ports ?? {}),
  ]
  return { name, hosts, balancers, domains, ports, lacks, hasRoutes: hasRoutes(release) }
}

const Agent = ApplicationHost.extend({
  application: ApplicationReport as z.ZodType<ApplicationReport>,
  withApplication: texts.readonly(),
  ip,
  port,
  httpPort: port.optional(),
  httpsPort: port.optional(),
  stateDir: z.string().startsWith('/'),
  clusterKey: z.base64().optional(),
  balancerKey: z.base64().optional(),
  wallMs: z.int(),
  publicIps: PublicIps.optional(),
  salt: z.hex().length(64).optional(),
  trees: z.array(TreeName),
  /** The releases that this connection has stored, and that are still ready to start. */
  stored: texts,
  /** The IDs under which this connection has staged and verified contents. They are deleted when it ends. */
  staged: texts,
  /** True if any application has a database here. */
  hasDatabase: z.boolean(),
  applications: z.array(Summary),
  /** This host's part of each release in `application.complete`. Null if its file is damaged. */
  releases: z.array(CheckedRelease.nullable()),
  /** The active release, with the databases that run. */
  running: CheckedRelease.optional(),
  /** The release whose databases run. After a rollback or a failed deploy, it is not the active one. */
  databaseRelease: CheckedRelease.optional(),
  volumes: VolumeTable,
  /** The volumes that each application has last used. */
  otherVolumes: z.array(
    VolumeTable.extend({ application: z.string().regex(APPLICATION_NAME), isRemoved: z.boolean() }),
  ),
  /** The volumes by their names. */
  found: z.record(z.string(), FoundVolume),
  written: z.array(WrittenFiles),
  backups: z.object({
    password: BackupSettings.shape.password.optional(),
    settings: BackupSettings.optional(),
    snapshots: z.array(Snapshot),
  }),
  /** The addresses in its own `cluster.join`, without their ports. */
  joinList: texts,
  members: z.array(
    z.object({ name: z.string(), ip: z.string(), status: z.string(), isBalancer: z.boolean() }),
  ),
})
export type Agent = z.output<typeof Agent>

export const Survey = z.object({
  version: z.string(),
  /** Tells two builds of one version apart. */
  digest: z.string(),
  network: z.object({
    /** The best first, without those of containers. */
    ips: z.array(ip),
    routes: z.array(z.cidrv4()),
    tunnelKey: Peer.pick({ publicKey: true, port: true }).optional(),
    tunnel: Tunnel.optional(),
  }),
  /** Undefined if none runs. */
  agent: Agent.optional(),
})
export type Survey = z.output<typeof Survey>

/** A host has said something that its schema does not allow. The message quotes nothing of it. */
export class InvalidResponseError extends MusterError {
  readonly code = 'DEPLOY_INVALID_RESPONSE'
  readonly response: unknown

  constructor(response: unknown, path: readonly PropertyKey[]) {
    super(`the host sent an invalid ${path.slice(0, 2).join('.') || 'response'}`)
    this.response = response
  }
}

/** @throws InvalidResponseError */
export function parseResponse<Schema extends z.ZodType>(
  schema: Schema,
  response: unknown,
): z.output<Schema> {
  const parsed = schema.safeParse(response)
  if (parsed.success) return parsed.data
  throw new InvalidResponseError(response, parsed.error.issues[0]?.path ?? [])
}

/** Reads the output of `survey.sh`. Other lines come from a login script. @throws InvalidResponseError */
export function parseSystem(output: string, languages: readonly string[]): System {
  const lines = groupBy(
    output.split('\n').map(line => line.split(' ')),
    ([key]) => key,
  )
  const words = (key: string) => (lines.get(key) ?? []).flatMap(line => line.slice(1))
  const [all, text] = [
    (key: string) => words(key).filter(Boolean),
    (key: string) => words(key).join(' '),
  ]
  const [state = '', version = ''] = all('muster')
  const isBroken = /^(half-|unpacked)/.test(state)
  return parseResponse(System, {
    name: text('name'),
    hostname: text('hostname'),
    cpu: text('cpu'),
    ips: all('ips'),
    freeKib: Number(text('free')),
    node: text('node'),
    muster:
      isBroken || state === 'installed'
        ? { version: version.replace(/\+.*/, ''), isBroken }
        : undefined,
    has: all('has'),
    programs: all('programs'),
    packages: all('packages'),
    listeners: all('ports')
      .map(Number)
      .map(port => ({ port, program: all(`port:${port}`)[0] })),
    languages: Object.fromEntries(
      languages.map(name => [name, coerce(text(`apt:${name}`).replace(/.*\+really/, ''))?.version]),
    ),
  })
}

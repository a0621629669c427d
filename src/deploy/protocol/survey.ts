/**
 * The schemas for what a host reports about itself. Reports are validated because their values end up
 * in other hosts' settings, and in URLs that the user's machine requests.
 */
import coerce from 'semver/functions/coerce.js'
import * as z from 'zod'
import { APPLICATION_KEYS } from '../../application/index.ts'
import { listPublicDomains } from '../../balancer/haproxy/index.ts'
import { MusterError } from '../../base/tools/index.ts'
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

/** The host's operating system and installed software, as reported by `survey.sh`. */
export const System = z.object({
  /** The distribution and its version, such as `debian 12`. */
  name: z.string(),
  hostname: z.string(),
  /** Debian's name for the architecture, such as `amd64`. */
  cpu: z.string().regex(/^[\w-]*$/),
  ips: z.array(ip),
  freeKib: z.number(),
  /** The version of Node.js that runs Muster, such as `v24.1.0`. */
  node: z.string(),
  /**
   * The installed Muster package. `isBroken` is true if its installation was interrupted, for example
   * by a power loss.
   */
  muster: z.object({ version: z.string(), isBroken: z.boolean() }).optional(),
  has: z.array(z.enum(['systemd', 'configuration', 'wireguard'])),
  programs: texts,
  /** The installed apt packages and language runtimes. */
  packages: texts,
  listeners: z.array(z.object({ port, program: z.string().optional() })),
  /**
   * The version of each language that apt has installed or would install, such as
   * `{ python: '3.11.2' }`.
   */
  languages: z.record(z.string(), z.string().optional()),
})
export type System = z.output<typeof System>

/** The current state of a volume on a host. */
const FoundVolume = z.object({
  hasFiles: z.boolean(),
  /** True if the volume is missing, or if `Volumes.inspect` reports it as lost. */
  isLost: z.boolean(),
  /** Set if the operator once accepted the volume's loss. See `VolumeRecord`. */
  lostAfterDeploy: z.int().optional(),
  /** The reason why the volume's contents can't be replaced. Absent if they can. */
  obstacle: z.enum(['bind-mount-has-files', 'mount-point', 'other-driver', 'unsafe-parent']).optional(),
  /**
   * Set if the next release would use this volume with a new image, meaning one that the host has
   * pulled but has never run with this volume. The value is `name` if the image has a different name,
   * or `tag` if the same tag now refers to a different image.
   */
  newImage: z.enum(['name', 'tag']).optional(),
  /** If `newImage` is set, the additional disk space needed to copy the volume, in bytes. */
  lacksBytes: z.number().optional(),
  /** For a bind mount: the other applications that write to the same files. */
  sharedWith: z.array(z.string().regex(APPLICATION_NAME)).optional(),
  /** The volume's size in bytes. Only set if the volume is about to be backed up for the first time. */
  bytes: z.number().optional(),
  /**
   * The PostgreSQL major version that wrote the volume's files. Only set if PostgreSQL is changing to a
   * new image.
   */
  postgresMajor: z.int().optional(),
  /** The result of `Volumes.readUnserved`. */
  unservedCopyOf: z.string().optional(),
  /** The result of `hashCredentials` for the database server that last ran on this volume. */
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

/**
 * Returns a release unless it would make a survey invalid. A host reports such a release as damaged, so
 * that a deploy can replace it.
 */
export function keepIfValid(release: Release | undefined): Release | undefined {
  return CheckedRelease.safeParse(release).success ? release : undefined
}

/**
 * One host's summary of an application: where it runs, and which services and settings are missing from
 * that host's copy of the release (`lacks`).
 */
const Summary = z.object({
  name: z.string().regex(APPLICATION_NAME),
  hosts: ipsByLabel,
  balancers: z.array(ip),
  domains: texts,
  ports: z.array(port),
  lacks: texts,
  hasRoutes: z.boolean(),
  /** The services that have a fixed address, each with its `shared_with` setting. */
  offered: z.array(z.object({ service: poolName, sharedWith: texts })).optional(),
})
export type ApplicationSummary = z.output<typeof Summary>

export function summarizeApplication(name: string, release: Release): ApplicationSummary {
  const { hosts = {}, balancers = [], lacks = [], origin, settings } = release
  const domains = listPublicDomains(settings.balancer?.pools ?? {})
  const ports = Object.values(origin?.ports ?? {})
  const offered = (origin?.services ?? []).flatMap(({ name: service, hasAddress, written }) =>
    hasAddress ? { service, sharedWith: [written.settings.shared_with ?? []].flat() } : [],
  )
  return { name, hosts, balancers, domains, ports, lacks, hasRoutes: hasRoutes(release), offered }
}

const Agent = ApplicationHost.omit({ applicationsByMember: true }).extend({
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
  /** The releases that were stored over this connection and are still ready to start. */
  stored: texts,
  /**
   * The IDs of the volume contents that were staged and verified over this connection. They are deleted
   * when the connection closes.
   */
  staged: texts,
  /** True if any application has a database on this host. */
  hasDatabase: z.boolean(),
  applications: z.array(Summary),
  /**
   * This host's part of each release in `application.complete`. An entry is null if the release's file
   * is damaged.
   */
  releases: z.array(CheckedRelease.nullable()),
  /** The active release, combined with the databases that are actually running. */
  running: CheckedRelease.optional(),
  /**
   * The release that the running databases belong to. After a rollback or a failed deploy, this differs
   * from the active release.
   */
  databaseRelease: CheckedRelease.optional(),
  volumes: VolumeTable,
  /** The volumes that each application last used. */
  otherVolumes: z.array(
    VolumeTable.extend({ application: z.string().regex(APPLICATION_NAME), isRemoved: z.boolean() }),
  ),
  /** The current state of each volume on this host, keyed by the volume's name. */
  found: z.record(z.string(), FoundVolume),
  /** The bind mounts whose `path` an application could change, because it can write to `parent`. */
  unsafeMounts: z.array(z.object({ path: z.string(), parent: z.string() })).optional(),
  written: z.array(WrittenFiles),
  backups: z.object({
    password: BackupSettings.shape.password.optional(),
    settings: BackupSettings.optional(),
    snapshots: z.array(Snapshot),
    /** The snapshots that this host has written straight to its backup host or to the bucket. */
    direct: z.array(Snapshot).optional(),
  }),
  /** The addresses in this host's `cluster.join`, without their ports. */
  joinList: texts,
  members: z.array(
    z.object({
      name: z.string(),
      ip: z.string(),
      status: z.string(),
      isBalancer: z.boolean(),
      /** The applications of which the member announces a deploy that has services. */
      applications: z.array(z.string().regex(APPLICATION_NAME)).optional(),
    }),
  ),
})
export type Agent = z.output<typeof Agent>

export const Survey = z.object({
  version: z.string(),
  /** A hash that distinguishes two builds of the same Muster version. */
  digest: z.string(),
  network: z.object({
    /** The host's IP addresses in order of preference, excluding those of container networks. */
    ips: z.array(ip),
    routes: z.array(z.cidrv4()),
    tunnelKey: Peer.pick({ publicKey: true, port: true }).optional(),
    tunnel: Tunnel.optional(),
  }),
  /** Undefined if no agent is running on the host. */
  agent: Agent.optional(),
})
export type Survey = z.output<typeof Survey>

/**
 * Thrown when a host's response doesn't match its schema. The error message doesn't quote the response.
 */
export class InvalidResponseError extends MusterError {
  readonly code = 'DEPLOY_INVALID_RESPONSE'
  readonly response: unknown

  constructor(response: unknown, path: readonly PropertyKey[]) {
    super(`the host sent an invalid ${path.slice(0, 2).join('.') || 'response'}`)
    this.response = response
  }
}

/**
 * Validates a host's response against a schema.
 * @throws InvalidResponseError if the response doesn't match
 */
export function parseResponse<Schema extends z.ZodType>(
  schema: Schema,
  response: unknown,
): z.output<Schema> {
  const parsed = schema.safeParse(response)
  if (parsed.success) return parsed.data
  throw new InvalidResponseError(response, parsed.error.issues[0]?.path ?? [])
}

/**
 * Parses the output of `survey.sh`, ignoring any other lines that a login script printed.
 * @throws InvalidResponseError if the output is invalid
 */
export function parseSystemSurvey(output: string, languages: readonly string[]): System {
  const lines = Map.groupBy(
    output.split('\n').map(line => line.split(' ')),
    ([key]) => key,
  )
  const words = (key: string) => (lines.get(key) ?? []).flatMap(line => line.slice(1))
  const all = (key: string) => words(key).filter(Boolean)
  const text = (key: string) => words(key).join(' ')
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

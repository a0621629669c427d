/** The operations of `muster receive`. Each side checks what it gets. */
import * as z from 'zod'
import { ProbeLog } from '../../balancer/probes/responses.ts'
import { ProbeQuery } from '../../balancer/probes/routes.ts'
import { Alert, ApplicationStatus } from '../../cluster/api/responses/index.ts'
import { Engine, MovedFiles, Reason } from '../../host/volumes/schema.ts'
import type { Checks } from '../../operator/diagnostics/checks.ts'
import { VolumeList } from '../../replicas/applications/responses.ts'
import {
  BuildProgress,
  Deploy,
  Id,
  PublicIps,
  Release,
  TreeName,
  Volume,
} from '../../replicas/applications/schema.ts'
import { BackupSettings, Location, Snapshot, SnapshotId } from '../../replicas/backups/schema.ts'
import { DeployBegun, DeployReport, RolloutOutcome } from '../../replicas/rollout/responses.ts'
import { DEPLOY_ROUTES } from '../../replicas/rollout/routes.ts'
import { Survey } from './survey.ts'
import { Tunnel } from './tunnel.ts'

const text = z.string()
const texts = z.array(text).readonly()
const flag = z.boolean()
const port = z.int().min(1).max(65_535)
const payload = z.custom<Buffer>(value => Buffer.isBuffer(value))
const volume = Volume.shape.name
const tree = TreeName
const ranges = z.array(z.tuple([z.int(), z.int(), z.int()]).readonly()).readonly()

export const PIECE_BYTES_MAX = 8 * 2 ** 20

const named = z.record(text, z.object({ kept: texts, ephemeral: texts })).readonly()

/** One copy of a snapshot. With `isOffsite`, it is in the `backup.repository` of the host's own settings. */
const SnapshotCopy = z.object({
  id: SnapshotId,
  method: Engine,
  isOffsite: flag,
})
export type SnapshotCopy = z.output<typeof SnapshotCopy>

/** Part of an archive, compressed with deflate. `size` is its length in bytes before that. The last piece is empty. */
const piece = { payload: payload.optional(), size: z.int().min(0).max(PIECE_BYTES_MAX).default(0) }
const format = z.enum(['tar', 'sql'])

const ip = z.union([z.ipv4(), z.ipv6()])
const checks: z.ZodType<Checks> = z.object({
  alerts: z.array(Alert),
  singlePoints: texts,
  publicMembers: texts,
  needsKey: flag.optional(),
})

/** One host's part of `muster status` and `muster doctor`. */
const Inspection = z.object({
  node: text,
  isBalancer: flag,
  hasHook: flag,
  httpPort: port.optional(),
  httpsPort: port.optional(),
  /** The addresses of its interfaces. */
  ips: z.array(ip),
  publicIps: PublicIps.shape.ips.optional(),
  sharedIp: ip.optional(),
  tunnelPort: port.optional(),
  /** The members that it calls failed. */
  failed: texts,
  /** Its active deploy, with the labels of the balancers. Absent if the application is removed. */
  deploy: z.object({ number: z.int(), balancers: texts }).optional(),
  status: (ApplicationStatus as z.ZodType<ApplicationStatus>).optional(),
  /** The reason why it has no status. */
  problem: text.optional(),
  volumes: (VolumeList as z.ZodType<VolumeList>).optional(),
  checks: checks.optional(),
})
export type Inspection = z.output<typeof Inspection>

function operation<In extends z.ZodRawShape, Out extends z.ZodRawShape>(request: In, response: Out) {
  return { request: z.object(request), response: z.object(response) }
}

export const OPERATIONS = {
  /** Changes nothing. With `next`, it looks at the data. `volumes` has the images of the databases on each volume. */
  survey: operation(
    { next: z.object({ named, volumes: z.record(text, texts), backedUp: texts }).optional() },
    Survey.shape,
  ),
  inspect: operation({ withChecks: flag }, Inspection.shape),
  /** Says which probes this load balancer has logged. */
  probeLog: operation(ProbeQuery.shape, ProbeLog.shape),
  /** With `dial` on another host, this shows whether both share a private network. */
  listen: operation({ word: text }, { port }),
  dial: operation(
    { ips: texts, port, word: text },
    { way: z.object({ ip: text, from: text }).optional() },
  ),
  stopListening: operation({}, {}),
  makeTunnelKey: operation({}, {}),
  tunnel: operation(Tunnel.shape, {}),
  /** Waits for a handshake with these peers. `silent` has the keys of those without one. */
  handshakes: operation({ keys: texts }, { silent: texts }),
  /** Does what `muster init` does. */
  init: operation(
    {
      name: text,
      bind: text.optional(),
      balancer: flag,
      listen: text,
      join: texts,
      key: text.optional(),
      balancerKey: text.optional(),
    },
    { wasSetUp: flag },
  ),
  promote: operation({ balancerKey: text, listen: text }, {}),
  demote: operation({}, {}),
  setJoinList: operation({ join: texts }, {}),
  setPublicIps: operation(PublicIps.shape, {}),
  /** Makes the application's user and folders. `isClean` also deletes the caches of its builds. */
  prepare: operation({ salt: text.optional(), isClean: flag }, {}),
  listTree: operation({ tree }, { payload }),
  readTree: operation({ tree, ranges }, { payload }),
  beginTree: operation({ tree, payload }, { batches: z.array(ranges).readonly() }),
  writeTree: operation({ tree, ranges, payload }, {}),
  endTree: operation({ tree }, {}),
  build: operation(
    {
      code: tree,
      prefix: text,
      /** The paths that the result keeps. Default: all. */
      only: texts.optional(),
      commands: z.array(
        z.object({
          command: text,
          cwd: text,
          env: z.record(text, text),
          cloudMetadata: z.literal(true).optional(),
          failure: text.optional(),
        }),
      ),
    },
    { tree },
  ),
  /** Starts the databases of a stored release, until `stopDatabases` or the end of the connection. No release uses its `newVolumes`. */
  startDatabases: operation(
    { release: Id, number: z.int(), user: text, node: text, newVolumes: texts },
    {},
  ),
  stopDatabases: operation({ hasFailed: flag }, {}),
  buildProgress: operation(BuildProgress.shape, {}),
  /** Writes a release, lets the agent check it, and makes it ready to start. */
  store: operation(
    {
      id: Id,
      release: Release,
      assets: z.array(z.object({ folder: text, tree, isSite: flag, earlier: tree.optional() })),
      keepsDatabases: flag,
      /** The volumes whose loss the operator has accepted. Whatever is in their place becomes the volume. */
      acceptsLoss: texts.optional(),
      /** The volumes that a first deploy filled without completing. They become snapshots, and start empty. */
      leftovers: texts.optional(),
      /** The snapshots to pin. */
      pins: z.array(SnapshotId).readonly().optional(),
      /** The paths in `data` that get written files, and so nothing from the code. */
      movedPaths: texts.optional(),
    },
    {},
  ),
  /** Allows the deploy of a stored release. */
  offer: operation(Deploy.omit({ atMs: true, isLeft: true }).shape, {}),
  /** Starts the agents' job, unless another one runs. */
  begin: operation(
    DEPLOY_ROUTES['POST /internal/application-deploy'].body.omit({ application: true }).shape,
    DeployBegun.shape,
  ),
  /** Reports the events of a job until it ends. It waits for an agent that restarts. */
  follow: { request: DeployBegun, response: DeployReport as z.ZodType<DeployReport> },
  interrupt: operation({ id: text }, {}),
  /** Waits until a host that has caught up runs its services. */
  settle: operation(
    { services: texts },
    { outcomes: z.array<z.ZodType<RolloutOutcome>>(RolloutOutcome) },
  ),
  /**
   * Waits until the application has stopped, and sets its written files aside. `isClean` doesn't wait long.
   * With `keepsFiles`, some of those files are still to be staged, so the commit sets the others aside.
   */
  vacate: operation({ isClean: flag, named, keepsFiles: flag }, {}),
  /** With `checks`, it first tries `backup.repository`, and creates it if needed. `keepsOffsite` keeps the host's present one. */
  setBackups: operation({ settings: BackupSettings, checks: flag, keepsOffsite: flag.optional() }, {}),
  /** Default: the repository in this host's own settings. */
  listOffsite: operation({ offsite: Location.optional() }, { snapshots: z.array(Snapshot) }),
  /** Lists the volumes whose files are here. These two need no agent, and `stateDir` counts if none answers. */
  ownVolumes: operation({ stateDir: text }, { volumes: z.array(Volume) }),
  /** Stops the application on this host until its next deploy, or takes that back. */
  fence: operation({ stateDir: text, isFenced: flag }, {}),
  /** Lists the snapshots on this host. `offsite` has those in `backup.repository`, if this host uploads there. */
  snapshots: operation(
    {},
    { snapshots: z.array(Snapshot), offsite: z.array(Snapshot), problem: text.optional() },
  ),
  /** Deletes a snapshot from this host, and unpins it. */
  deleteSnapshot: operation({ id: SnapshotId }, {}),
  /** Deletes an unused volume, or `backups/restic`. With `isDryRun`, it only checks that it could. */
  deleteVolume: operation({ name: text, isDryRun: flag }, { bytes: z.number().optional() }),
  /** Takes a pinned snapshot of a volume now. It has no effect on a volume without backups. */
  backUp: operation({ volume }, {}),
  /** Returns the time at which a file in a volume last changed. */
  lastWrite: operation({ volume }, { atMs: z.number().optional() }),
  /** Copies a volume that nothing uses into a pinned snapshot. */
  keepCopy: operation({ volume, generation: z.int() }, {}),
  /** The following operations change no volume, until `commit`. See `host/drivers/transfers.ts`. */
  pullImages: operation({ release: Id }, {}),
  stage: operation(
    {
      volume,
      source: z.discriminatedUnion('kind', [
        SnapshotCopy.extend({ kind: z.literal('snapshot') }),
        z.object({ kind: z.enum(['copy', 'dump']) }),
        z.object({ kind: z.literal('in-place') }),
        MovedFiles.extend({ kind: z.literal('written') }),
      ]),
    },
    {},
  ),
  /**
   * Opens a snapshot, or else the present contents, for `readArchive`. `bytes` is an estimate of its size.
   * `asDump` asks for a dump if the volume has PostgreSQL, MySQL or MariaDB. `isStopped` promises that nothing writes to it.
   */
  beginRead: operation(
    { volume: text, snapshot: SnapshotCopy.optional(), asDump: flag, isStopped: flag },
    { format, bytes: z.number().optional() },
  ),
  readArchive: operation({}, piece),
  /** Stages the archive that `writeArchive` sends. With `importFor`, its files go to the user of that release's container. */
  beginWrite: operation({ volume, format, importFor: Id.optional() }, {}),
  writeArchive: operation(piece, {}),
  /** Starts the release's database servers on the staged contents of these volumes. The survey then has `id` in `staged`. */
  verify: operation({ id: text, volumes: z.array(volume).readonly(), release: Id }, {}),
  /** `stop` is the number of the deploy that stopped the application. `reason` and `generation` describe the replaced contents. */
  commit: operation(
    {
      volumes: z.array(z.object({ volume, reason: Reason, generation: z.int() })),
      release: Id,
      stop: z.int(),
    },
    {},
  ),
  /** Makes a commit final if a deploy has recorded it, and undoes it otherwise. Deletes everything that is staged. */
  settleVolumes: operation({}, { replaced: z.array(z.object({ id: SnapshotId, volume: text })) }),
  /** Deletes old releases, and sets their written files aside. It takes snapshots of the volumes of a removed application. */
  prune: operation({}, {}),
  certificates: operation({ hosts: texts, awaitsDns: flag }, { areValid: flag }),
  volumes: { request: z.object({}), response: VolumeList as z.ZodType<VolumeList> },
  /** Waits until the replaced instances have finished their uploads and downloads. `cutOff` counts those that did not. */
  awaitTransfers: operation({}, { cutOff: z.int() }),
  singlePoints: operation({}, { lines: texts }),
}

export type Operation = keyof typeof OPERATIONS
export type RequestFor<Name extends Operation> = z.output<(typeof OPERATIONS)[Name]['request']>
export type ResponseFor<Name extends Operation> = z.output<(typeof OPERATIONS)[Name]['response']>

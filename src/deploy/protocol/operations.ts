/**
 * The operations that `muster receive` offers, with the schemas of their requests and responses. Each
 * side validates the messages that it receives.
 */
import * as z from 'zod'
import { ProbeLog } from '../../balancer/probes/responses.ts'
import { ProbeQuery } from '../../balancer/probes/routes.ts'
import { Alert, ApplicationStatus } from '../../cluster/api/responses/index.ts'
import { Engine, MovedFiles, Reason } from '../../host/volumes/schema.ts'
import type { Checks } from '../../operator/diagnostics/checks.ts'
import { VolumeList } from '../../replicas/applications/responses.ts'
import { APPLICATION_ROUTES } from '../../replicas/applications/routes.ts'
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
import {
  DeployBegun,
  DeployReport,
  ReplicaShortage,
  RolloutOutcome,
} from '../../replicas/rollout/responses.ts'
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

/**
 * Identifies one copy of a snapshot. If `isOffsite` is true, the copy is in the `backup.repository`
 * that the host is configured with.
 */
const SnapshotCopy = z.object({
  id: SnapshotId,
  changes: SnapshotId.optional(),
  method: Engine,
  isOffsite: flag,
})
export type SnapshotCopy = z.output<typeof SnapshotCopy>

/**
 * One piece of an archive, compressed with deflate. `size` is its uncompressed length in bytes. An
 * empty piece marks the end of the archive.
 */
const piece = { payload: payload.optional(), size: z.int().min(0).max(PIECE_BYTES_MAX).default(0) }
const format = z.enum(['tar', 'sql'])

const ip = z.union([z.ipv4(), z.ipv6()])
const checks: z.ZodType<Checks> = z.object({
  alerts: z.array(Alert),
  singlePoints: texts,
  publicMembers: texts,
  needsKey: flag.optional(),
})

/** What one host reports for `muster status` and `muster doctor`. */
const Inspection = z.object({
  node: text,
  isBalancer: flag,
  hasHook: flag,
  httpPort: port.optional(),
  httpsPort: port.optional(),
  /** The IP addresses of the host's network interfaces. */
  ips: z.array(ip),
  publicIps: PublicIps.shape.ips.optional(),
  sharedIp: ip.optional(),
  tunnelPort: port.optional(),
  /** The members that this host considers failed. */
  failed: texts,
  /**
   * The host's active deploy, with the labels of its load balancers. Absent if the application was
   * removed.
   */
  deploy: z.object({ number: z.int(), balancers: texts }).optional(),
  status: (ApplicationStatus as z.ZodType<ApplicationStatus>).optional(),
  /** The reason why `status` is missing. */
  problem: text.optional(),
  volumes: (VolumeList as z.ZodType<VolumeList>).optional(),
  checks: checks.optional(),
})
export type Inspection = z.output<typeof Inspection>

/** The secrets that stay on a host because its data and backups need them. */
const keptSecrets = { databases: texts, hasBackups: flag }

function operation<In extends z.ZodRawShape, Out extends z.ZodRawShape>(request: In, response: Out) {
  return { request: z.object(request), response: z.object(response) }
}

export const OPERATIONS = {
  /**
   * Reports the host's state without changing anything. If `next` describes the next release, the
   * application's data is inspected too. `next.volumes` maps each volume to the images of the databases
   * that use it, and `next.mounts` has the `volumes` settings of this host's services.
   */
  survey: operation(
    {
      next: z
        .object({ named, volumes: z.record(text, texts), backedUp: texts, mounts: texts.optional() })
        .optional(),
    },
    Survey.shape,
  ),
  inspect: operation({ withChecks: flag }, Inspection.shape),
  /** Reports which probe requests appear in this load balancer's log. */
  probeLog: operation(ProbeQuery.shape, ProbeLog.shape),
  /**
   * Listens for a test connection. Together with `dial` on another host, this shows whether the two
   * hosts share a private network.
   */
  listen: operation({ word: text }, { port }),
  dial: operation(
    { ips: texts, port, word: text },
    { way: z.object({ ip: text, from: text }).optional() },
  ),
  stopListening: operation({}, {}),
  makeTunnelKey: operation({}, {}),
  tunnel: operation(Tunnel.shape, {}),
  /**
   * Waits for a WireGuard handshake with the given peers. `silent` lists the public keys of the peers
   * with which no handshake happened.
   */
  handshakes: operation({ keys: texts }, { silent: texts }),
  /** Sets up the host and starts its agent, like `muster init`. */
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
  /**
   * Creates the application's user and directories. If `isClean` is true, its build caches are deleted
   * too.
   */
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
      /** The paths to keep from the build's output. By default, everything is kept. */
      only: texts.optional(),
      commands: z.array(
        z.object({
          command: text,
          cwd: text,
          env: z.record(text, text),
          cloudMetadata: z.literal(true).optional(),
          hostPaths: z.array(text).optional(),
          failure: text.optional(),
        }),
      ),
    },
    { tree },
  ),
  /**
   * Starts the databases of a stored release. They run until `stopDatabases` is called or the
   * connection closes. `newVolumes` lists the volumes that no release uses yet.
   */
  startDatabases: operation(
    { release: Id, number: z.int(), user: text, node: text, newVolumes: texts },
    {},
  ),
  stopDatabases: operation({ hasFailed: flag }, {}),
  buildProgress: operation(BuildProgress.shape, {}),
  /** Writes a release to disk, has the agent validate it, and prepares it to start. */
  store: operation(
    {
      id: Id,
      release: Release,
      assets: z.array(z.object({ folder: text, tree, isSite: flag, earlier: tree.optional() })),
      keepsDatabases: flag,
      /**
       * The volumes whose loss the operator has accepted. Any files at their location become the
       * volume's contents.
       */
      acceptsLoss: texts.optional(),
      /**
       * The volumes that were filled by a first deploy that never completed. They are saved as
       * snapshots, and then reset to empty.
       */
      leftovers: texts.optional(),
      /** The snapshots to pin. */
      pins: z.array(SnapshotId).readonly().optional(),
      /**
       * The paths in `data` into which the application's existing files will be moved. They are
       * therefore not initialized with files from the code.
       */
      movedPaths: texts.optional(),
    },
    {},
  ),
  /** Authorizes this host to deploy a stored release. */
  offer: operation(Deploy.omit({ atMs: true, isLeft: true }).shape, {}),
  /** Starts the deploy job on the agent, unless another job is already running. */
  begin: operation(
    DEPLOY_ROUTES['POST /internal/application-deploy'].body.omit({ application: true }).shape,
    DeployBegun.shape,
  ),
  /**
   * Streams a deploy job's events until the job finishes. If the agent restarts, this waits for it to
   * come back.
   */
  follow: { request: DeployBegun, response: DeployReport as z.ZodType<DeployReport> },
  interrupt: operation({ id: text }, {}),
  /**
   * Waits until the given services are running on a host that has just caught up with the active
   * release.
   */
  settle: operation(
    { services: texts },
    { outcomes: z.array<z.ZodType<RolloutOutcome>>(RolloutOutcome) },
  ),
  /**
   * Waits until the application's services have reached their `scale.min` across all hosts, and returns
   * those that haven't.
   */
  awaitReplicas: operation(
    { minimums: z.record(text, z.int()) },
    { shortages: z.array<z.ZodType<ReplicaShortage>>(ReplicaShortage) },
  ),
  /**
   * Waits until the application has stopped, and then snapshots any files that it wrote outside its
   * volumes.
   * - `isClean`: kill the application's processes if they haven't stopped after a short wait.
   * - `keepsFiles`: skip the snapshots for now, because some of those files are about to be moved into
   *   a volume. The rest are saved once that move is final.
   */
  vacate: operation({ isClean: flag, named, keepsFiles: flag }, {}),
  /**
   * Saves the host's backup settings. If `checks` is true, it first tests `backup.repository`, and
   * creates the repository if needed. If `keepsOffsite` is true, the host's current offsite repository
   * is kept.
   */
  setBackups: operation({ settings: BackupSettings, checks: flag, keepsOffsite: flag.optional() }, {}),
  /**
   * Lists the snapshots in an offsite repository, which defaults to the one that this host is
   * configured with.
   */
  listOffsite: operation({ offsite: Location.optional() }, { snapshots: z.array(Snapshot) }),
  /**
   * Lists the volumes whose files are on this host. Like `fence`, this works without a running agent,
   * in which case it uses `stateDir`.
   */
  ownVolumes: operation({ stateDir: text }, { volumes: z.array(Volume) }),
  /**
   * Sets the fence, which stops the application on this host and keeps it stopped until its next
   * deploy. If `isFenced` is false, the fence is removed instead.
   */
  fence: operation({ stateDir: text, isFenced: flag }, {}),
  /**
   * Lists the snapshots on this host. If this host uploads to `backup.repository`, `offsite` lists the
   * snapshots there.
   */
  snapshots: operation(
    {},
    { snapshots: z.array(Snapshot), offsite: z.array(Snapshot), problem: text.optional() },
  ),
  /** Deletes a snapshot from this host, and unpins it. */
  deleteSnapshot: operation({ id: SnapshotId }, {}),
  /**
   * Deletes an unused volume, or the `backups/restic` directory. If `isDryRun` is true, it only checks
   * that the deletion is possible.
   */
  deleteVolume: operation({ name: text, isDryRun: flag }, { bytes: z.number().optional() }),
  /** Checks which of the files that the running release wrote outside its volumes every start writes. */
  detectRegenerated: operation({}, {}),
  /** Takes a pinned snapshot of a volume now. It has no effect on a volume without backups. */
  backUp: operation({ volume, isForever: flag }, {}),
  /** Returns the latest modification time among all the files in a volume. */
  lastWrite: operation({ volume }, { atMs: z.number().optional() }),
  /** Copies a volume that is not in use into a pinned snapshot. */
  keepCopy: operation({ volume, generation: z.int() }, {}),
  /**
   * Pulls a release's images. Replacing a volume's contents takes several operations, and this is the
   * first. The volume doesn't change until `commit`. See `host/drivers/volume-transfers.ts`.
   */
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
   * Opens a snapshot, or by default the volume's current contents, for reading with `readArchive`.
   * `bytes` is the estimated size. `asDump` requests a database dump if the volume holds PostgreSQL,
   * MySQL or MariaDB. `isStopped` means that the caller guarantees that nothing is writing to the
   * volume.
   */
  beginRead: operation(
    { volume: text, snapshot: SnapshotCopy.optional(), asDump: flag, isStopped: flag },
    { format, bytes: z.number().optional() },
  ),
  readArchive: operation({}, piece),
  /**
   * Starts staging the archive that `writeArchive` will send. If `importFor` names a release, the files
   * become owned by the user that the release's container runs as.
   */
  beginWrite: operation({ volume, format, importFor: Id.optional() }, {}),
  writeArchive: operation(piece, {}),
  /**
   * Verifies the staged contents of the given volumes by starting the release's database servers on
   * them. The volumes in `restored` come from a snapshot, and get the release's passwords. Afterward, the
   * survey lists `id` in `staged`.
   */
  verify: operation(
    { id: text, volumes: z.array(volume).readonly(), restored: z.array(volume), release: Id },
    {},
  ),
  /**
   * Replaces the volumes' contents with the staged contents. `stop` is the number of the deploy that
   * stopped the application. `reason` and `generation` describe the contents that are replaced.
   */
  commit: operation(
    {
      volumes: z.array(z.object({ volume, reason: Reason, generation: z.int() })),
      release: Id,
      stop: z.int(),
    },
    {},
  ),
  /**
   * Finishes a replacement of volume contents that the `commit` operation began. The replacement
   * becomes final if a deploy has recorded the new contents, and is undone otherwise. All staged
   * contents are deleted too.
   */
  settleVolumes: operation({}, { replaced: z.array(z.object({ id: SnapshotId, volume: text })) }),
  /**
   * Deletes old releases. It first takes snapshots of the files that those releases wrote outside
   * their volumes. If the application was removed, it also takes snapshots of the volumes.
   */
  prune: operation({}, {}),
  /** Deletes secrets from the kept releases. See `Withdrawal`. */
  withdraw: operation({ services: texts, routes: flag, everything: flag }, keptSecrets),
  /**
   * Drains and stops the application on this host, and deletes its secrets. With `stopsAgent`, the host
   * also leaves the cluster for good.
   */
  retire: operation({ stopsAgent: flag }, keptSecrets),
  forgetMembers: operation({ nodes: texts }, {}),
  changeKey: operation(APPLICATION_ROUTES['POST /internal/cluster-key'].body.shape, {}),
  /** Takes snapshots or, with `isPull`, copies those of other hosts, and waits until that has ended. */
  runBackups: operation({ isPull: flag }, {}),
  certificates: operation({ hosts: texts, awaitsDns: flag }, { areValid: flag }),
  volumes: { request: z.object({}), response: VolumeList as z.ZodType<VolumeList> },
  /**
   * Waits until the replaced instances have finished their uploads and downloads. `cutOff` is the
   * number of uploads and downloads that were interrupted because an instance was stopped.
   */
  awaitTransfers: operation({}, { cutOff: z.int() }),
  singlePoints: operation({}, { lines: texts }),
}

export type Operation = keyof typeof OPERATIONS
export type RequestFor<Name extends Operation> = z.output<(typeof OPERATIONS)[Name]['request']>
export type ResponseFor<Name extends Operation> = z.output<(typeof OPERATIONS)[Name]['response']>

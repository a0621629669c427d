/** Carries out the operations that `protocol/operations.ts` describes. */
import { existsSync, readFileSync } from 'node:fs'
import { hostname } from 'node:os'
import { isDeepStrictEqual } from 'node:util'
import { listPublicDomains } from '../../../balancer/haproxy/index.ts'
import {
  listElectedAddresses,
  failover as failoverSchema,
  sharedAddresses,
} from '../../../balancer/vip/schema.ts'
import {
  FORMAT,
  messageOf,
  parseHostPort,
  poll,
  shell,
  sleep,
  enableAndStartMusterUnit,
  systemClock,
  VERSION,
  waitForLock,
  writeFileAtomic,
} from '../../../base/tools/index.ts'
import {
  AgentUnreachableError,
  apiRequest,
  RefusedError,
  waitForCertificates,
} from '../../../cluster/api/index.ts'
import { isBindMount, listFiles } from '../../../host/volumes/index.ts'
import {
  assertIsNewHost,
  CONFIG_FILE,
  configureHost,
  DEFAULTS,
  InitRefusedError,
  observeCluster,
  stopIdleHaproxy,
  waitForAgentStart,
} from '../../../init/index.ts'
import {
  ensureOffsiteWritable,
  isBackedUp,
  listSnapshots,
  Repository,
  shortIdOf,
} from '../../../replicas/backups/index.ts'
import { assertKnownFormat } from '../../../replicas/migrations/index.ts'
import { describeTransfers } from '../../../balancer/drain/sentences.ts'
import { waitForMinimumReplicas } from '../../../replicas/rollout/index.ts'
import type { DeployReport } from '../../../replicas/rollout/responses.ts'
import { getApplicationPrefix, isBalancer } from '../../../cluster/tags/tags.ts'
import {
  LEASE_MS,
  listApplications,
  findWrittenFiles,
  findLastRelease,
  listDeclaredPathsInRelease,
  readPublicIps,
  readRelease,
  readReleaseIfAny,
  readRunningRelease,
  readSavedApplication,
  readSavedApplicationOrEmpty,
  readVolumes,
  toStoredRelease,
} from '../../../replicas/applications/index.ts'
import {
  EMPTY_RELEASE,
  isPartialRelease,
  publicIpsPath,
  type Release,
} from '../../../replicas/applications/schema.ts'
import { createAskViaSocket, waitForRollout } from '../../../replicas/rollout/client.ts'
import { readReleasesUsedByRuns } from '../../../replicas/cron/index.ts'
import type { Operation, RequestFor, ResponseFor } from '../../protocol/operations.ts'
import { keepIfValid, summarizeApplication, type Survey } from '../../protocol/survey.ts'
import { retryOnAgentTimeout } from './retry-on-timeout.ts'
import { BuildLease } from './build-lease.ts'
import { deleteSnapshot, deleteVolume } from './deletions.ts'
import { findUnsafeMounts, inspectVolumes } from './found-volumes.ts'
import { HostFiles } from './host-files.ts'
import { inspectHost } from './inspection.ts'
import {
  awaitHandshakes,
  configureTunnel,
  findReachableIp,
  listenForNetworkProbe,
  makeTunnelKey,
  observeNetwork,
} from './network.ts'
import { forgetMembers, retireAgent } from './retirement.ts'
import {
  moveTrafficAway,
  removeBalancerRole,
  promoteToBalancer,
  readJoinList,
  setJoinList,
} from './role.ts'
import { snapshotVolume } from './volume-copies.ts'
import { withdrawSecrets } from './withdrawal.ts'
import { INSTALL_LOCK, computeBuildDigest } from '../../protocol/drivers/own-files.ts'
import { formatInitMessage } from '../../../init/sentences.ts'

export interface OperationContext {
  readonly application: string
  readonly socket: string
  readonly host: HostState
  /** Aborts when the user's machine cancels the operation or disconnects. */
  readonly signal: AbortSignal
  readonly onLine: (line: string) => void
  readonly onReport: (report: DeployReport) => void
}

/** The state that one `muster receive` process keeps between operations. */
export class HostState {
  listening = new AbortController()
  buildLease: BuildLease | undefined
  /**
   * The releases that were stored but not offered yet. Each release ID maps to the deploy number that
   * the host's volume records had when the release was stored. If that number has changed since, the
   * release may no longer match the volumes.
   */
  readonly stored = new Map<string, number>()
  readonly #application: string
  readonly #socket: string
  #files: HostFiles | undefined

  constructor(application: string, socket: string) {
    this.#application = application
    this.#socket = socket
  }

  /**
   * Returns the application's `HostFiles`. The first call asks the agent for the state directory.
   * @param fallbackStateDir The state directory to assume if the agent doesn't respond. Without it, the call
   *   fails in that case.
   */
  async getFiles(fallbackStateDir?: string): Promise<HostFiles> {
    const application = this.#application
    const socket = this.#socket
    if (this.#files !== undefined) return this.#files
    const { stateDir, dockerSocket } =
      fallbackStateDir === undefined
        ? await fetchHostReport({ application, socket })
        : await fetchHostReport(
            { application, socket },
            AbortSignal.timeout(AGENT_RESPONSE_TIMEOUT_MS),
          ).catch(() => ({
            stateDir: fallbackStateDir,
            dockerSocket: undefined,
          }))
    if (!(await isStateMigrated(socket, stateDir)))
      throw new Error(
        `the agent of Muster ${VERSION} has not started on this host yet. On that host, check journalctl -u muster`,
      )
    return (this.#files ??= new HostFiles(stateDir, application, dockerSocket))
  }

  async close(): Promise<void> {
    // Errors are harmless, because the lease also expires on its own.
    await this.buildLease?.close(false, () => {}).catch(() => undefined)
    await this.#files?.close()
  }
}

const FOLLOW_WAIT_MS = 5_000
/**
 * How long `muster deploy --clean` waits for the services to stop before it kills their processes. That
 * command is used after a break-in, when an intruder could keep a service from ever stopping.
 */
const CLEAN_STOP_TIMEOUT_MS = 15_000
/** An agent that doesn't respond within this time is considered to be hung. */
const AGENT_RESPONSE_TIMEOUT_MS = 5_000
const AGENT_WAIT_MS = 60_000
/** Extra time to wait for a lease to expire, because the agent only checks its lease once a second. */
const LEASE_MARGIN_MS = 5_000

type Result<Name extends Operation> =
  ResponseFor<Name> extends Record<string, never> ? void : ResponseFor<Name>
type Handler<Name extends Operation> = (
  request: RequestFor<Name>,
  context: OperationContext,
) => Promise<Result<Name>>

export const HANDLERS: { readonly [Name in Operation]: Handler<Name> } = {
  survey,
  inspect: ({ withChecks }, { socket, application }) => inspectHost(socket, application, withChecks),
  probeLog: (body, { socket }) => apiRequest(socket, 'POST /internal/probe-log', { body }),
  listen: ({ word }, { host }) =>
    listenForNetworkProbe(word, (host.listening = new AbortController()).signal),
  dial: async ({ ips, port, word }) => ({ way: await findReachableIp(ips, port, word) }),
  stopListening: async (_, { host }) => host.listening.abort(),
  makeTunnelKey: (_, context) => withInstallLock(context, makeTunnelKey),
  tunnel: (tunnel, context) => withInstallLock(context, () => configureTunnel(tunnel)),
  handshakes: async ({ keys }, { signal }) => ({ silent: await awaitHandshakes(keys, signal) }),
  init: (request, context) => withInstallLock(context, () => init(request, context)),
  promote: (request, context) => withInstallLock(context, () => promoteToBalancer(request, context)),
  demote: (_, context) => withInstallLock(context, () => removeBalancerRole(context)),
  setJoinList: (request, context) => withInstallLock(context, () => setJoinList(request, context)),
  setPublicIps,
  async prepare({ salt, isClean }, context) {
    const files = await context.host.getFiles()
    await files.setUpUserAndDirectories(salt, isClean)
    if (isClean) await files.deleteBuildCaches(context)
  },
  listTree: async ({ tree }, { host }) => ({
    payload: await (await host.getFiles()).trees.open(tree).list(),
  }),
  readTree: async ({ tree, ranges }, { host }) => ({
    payload: await (await host.getFiles()).trees.open(tree).read(ranges),
  }),
  beginTree: async ({ tree, payload }, { host }) => ({
    batches: await (await host.getFiles()).getTreeReceiver(tree, true).begin(payload),
  }),
  writeTree: async ({ tree, ranges, payload }, { host }) => {
    await (await host.getFiles()).getTreeReceiver(tree).write(ranges, payload)
  },
  endTree: async ({ tree }, { host }) => {
    await (await host.getFiles()).getTreeReceiver(tree).end()
  },
  async build(request, context) {
    const files = await context.host.getFiles()
    await files.addBuilder()
    await apiRequest(context.socket, 'POST /internal/firewall') // It recognizes a build by its user.
    return { tree: await files.build(request, context) }
  },
  async startDatabases(request, { host, socket, signal, onLine }) {
    host.buildLease = new BuildLease(request, (await host.getFiles()).data, socket)
    await host.buildLease.open(signal, onLine)
  },
  stopDatabases: async ({ hasFailed }, { host, onLine }) => host.buildLease?.close(hasFailed, onLine),
  buildProgress: async (body, { application, socket }) => {
    await apiRequest(socket, 'POST /internal/build-progress', { application, body })
  },
  store,
  async offer(request, context) {
    const { application, socket, host } = context
    host.stored.delete(request.release) // a retry must store the release again, to get a fresh writable layer
    await waitForAbandonedLease(context)
    await apiRequest(socket, 'POST /internal/offer', { ...request, application })
  },
  begin: (request, { application, socket }) =>
    apiRequest(socket, 'POST /internal/application-deploy', { body: { ...request, application } }),
  follow,
  interrupt: async ({ id }, { socket }) => {
    await apiRequest(socket, 'POST /internal/deploy-interrupt', { id })
  },
  async settle({ services }, { socket, signal }) {
    const ask = createAskViaSocket(socket, undefined)
    const waits = services.map(service => waitForRollout({ ask, clock: systemClock, service }, signal))
    return { outcomes: await Promise.all(waits) }
  },
  async awaitReplicas({ minimums }, { application, socket, signal }) {
    const read = async () => {
      const { scale } = await apiRequest(socket, 'GET /v1/scale', {})
      return scale.filter(({ name }) => getApplicationPrefix(name) === application)
    }
    return { shortages: await waitForMinimumReplicas(read, minimums, { clock: systemClock, signal }) }
  },
  vacate,
  async setBackups({ settings, checks, keepsOffsite }, { host, application, signal, onLine }) {
    if (checks && settings.offsite) {
      await ensureOffsiteWritable(settings.offsite, signal).catch((cause: unknown) => {
        throw new Error(
          `cannot use backup.repository. Check that setting, backup.password and backup.env: ${messageOf(cause)}`,
          { cause },
        )
      })
      onLine('backup.repository passed its check')
    }
    const repository = new Repository((await host.getFiles()).data.stateDir, application)
    const { offsite } = (keepsOffsite ? repository.readSettings() : settings) ?? {}
    await repository.writeSettings({ ...settings, offsite })
  },
  async listOffsite({ offsite: given }, { host, application, signal }) {
    const offsite =
      given ??
      new Repository((await host.getFiles()).data.stateDir, application).readSettings()?.offsite
    return { snapshots: offsite ? await listSnapshots(offsite, application, signal) : [] }
  },
  async lastWrite({ volume }, { host, signal }) {
    const { directory } = await (await host.getFiles()).data.volumes.inspect(volume)
    let atMs: number | undefined
    for await (const { modifiedMs } of listFiles(directory ? { '': directory } : {}, signal))
      atMs = Math.max(atMs ?? 0, modifiedMs)
    return { atMs }
  },
  async keepCopy(request, { host, onLine }) {
    const snapshot = await snapshotVolume((await host.getFiles()).data, {
      ...request,
      reason: 'replaced',
    })
    if (snapshot)
      onLine(
        `this host's copy of the volume ${request.volume} was saved as the pinned snapshot ${shortIdOf(snapshot)}`,
      )
  },
  async ownVolumes({ stateDir }, { host, application }) {
    const { data } = await host.getFiles(stateDir)
    const { volumes, deploy } = readVolumes(data.stateDir, application)
    const found = await inspectVolumes(data, {})
    return {
      volumes: volumes.filter(
        each => each.deploy === deploy && found[each.name]?.hasFiles && !found[each.name]?.isLost,
      ),
    }
  },
  fence,
  snapshots,
  deleteSnapshot: async ({ id }, { host, signal }) =>
    deleteSnapshot((await host.getFiles()).data, id, signal),
  deleteVolume: async (request, context) =>
    deleteVolume((await context.host.getFiles()).data, request, {
      ...context,
      ip: (await fetchHostReport(context)).ip,
    }),
  backUp,
  detectRegenerated: async (_, context) =>
    (await context.host.getFiles()).detectRegeneratedFiles(context),
  pullImages: async (request, context) =>
    (await context.host.getFiles()).transfers.pullImages(request, context),
  stage: async (request, context) => (await context.host.getFiles()).transfers.stage(request, context),
  beginRead: async (request, context) =>
    (await context.host.getFiles()).transfers.beginRead(request, context),
  readArchive: async (_, { host }) => (await host.getFiles()).transfers.read(),
  beginWrite: async (request, context) =>
    (await context.host.getFiles()).transfers.beginWrite(request, context),
  writeArchive: async (piece, { host }) => (await host.getFiles()).transfers.write(piece),
  verify: async (request, context) =>
    (await context.host.getFiles()).transfers.verifyStagedVolumes(request, context),
  commit: async (request, context) =>
    (await context.host.getFiles()).transfers.commit(request, context),
  settleVolumes: async (_, { host, onLine }) => ({
    replaced: await (await host.getFiles()).transfers.finalizeOrUndoCommit(onLine),
  }),
  async prune(_, context) {
    const files = await context.host.getFiles()
    await preserveDataIfRemoved(context)
    await files.prune(context.onLine)
    await files.transfers.removeAbandonedStaging(context.onLine)
  },
  withdraw,
  retire: (request, context) => withInstallLock(context, () => retire(request, context)),
  forgetMembers: ({ nodes }, { socket }) => forgetMembers(socket, nodes),
  changeKey: async (body, { socket }) => {
    await apiRequest(socket, 'POST /internal/cluster-key', { body })
  },
  async runBackups({ isPull }, { application, socket, signal }) {
    await apiRequest(socket, 'POST /internal/backups', { application, isPull })
    const hasEnded = async () =>
      !(await apiRequest(socket, 'GET /internal/backups', { application })).isBusy
    await poll(hasEnded, { pauseMs: 200, signal })
  },
  certificates: async ({ hosts, awaitsDns }, { socket, onLine }) => ({
    areValid: await waitForCertificates(socket, onLine, hosts, awaitsDns),
  }),
  volumes: (_, { application, socket }) =>
    apiRequest(socket, 'GET /internal/volumes', { application, isQuick: true }),
  async awaitTransfers(_, { application, socket, signal, onLine }) {
    let shown = 0
    for (;;) {
      const { moving, cutOff, isComplete } = await apiRequest(socket, 'GET /internal/old-transfers', {
        application,
      })
      // If no uploads or downloads were in progress when this operation began, report none as cut off.
      // Any that were cut off earlier have already been reported during the switch to the new release.
      if (moving === 0 && (isComplete || shown === 0)) return { cutOff: shown === 0 ? 0 : cutOff }
      if (moving > 0 && moving !== shown) {
        shown = moving
        onLine(
          `the new release is live, and the old one is finishing ${describeTransfers(moving)}. Press Ctrl-C to stop waiting; the deploy is not affected`,
        )
      }
      await sleep(systemClock, TRANSFERS_POLL_MS, signal)
    }
  },
  singlePoints: (_, { application, socket }) =>
    apiRequest(socket, 'GET /internal/single-points', { application }),
}

const TRANSFERS_POLL_MS = 2_000

/**
 * Runs `work` while holding the install lock, so that only one deploy at a time changes this host's
 * setup.
 */
async function withInstallLock<T>({ signal }: OperationContext, work: () => Promise<T>): Promise<T> {
  using _lock = await waitForLock(INSTALL_LOCK, Number.POSITIVE_INFINITY, systemClock, signal)
  return await work()
}

async function survey({ next }: RequestFor<'survey'>, context: OperationContext): Promise<Survey> {
  const { application, socket } = context
  const baseSurvey = { version: VERSION, digest: computeBuildDigest(), network: await observeNetwork() }
  const host = await fetchHostReport(context).catch((failure: unknown) => {
    if (failure instanceof AgentUnreachableError) return undefined
    throw failure
  })
  if (host === undefined || !(await isStateMigrated(socket, host.stateDir))) return baseSurvey
  const files = await context.host.getFiles()
  const { members } = await apiRequest(socket, 'GET /v1/members')
  const { stateDir } = host
  const read = (id = '') => keepIfValid(readReleaseIfAny(stateDir, application, id))
  await files.transfers.recoverPendingCommit(stop => withdrawOffers(stop, context), context.onLine)
  const repository = new Repository(stateDir, application)
  await repository.list(context.signal).catch(() => undefined)
  const snapshots = repository.listAllSnapshots(files.data.volumes, host.ip)
  const counted = next?.backedUp.filter(name => snapshots.every(({ volume }) => volume !== name))
  const volumes = readVolumes(stateDir, application)
  const agent = {
    ...host,
    wallMs: Date.now(),
    publicIps: readPublicIps(stateDir),
    salt: existsSync(files.paths.salt) ? readFileSync(files.paths.salt, 'utf8') : undefined,
    trees: files.trees.listNames(),
    // Only report a stored release if it is still usable. Another deploy may have deleted it when it
    // finished, or replaced a volume with contents that lack a path that the release needs.
    stored: [...context.host.stored].flatMap(([id, deploy]) =>
      deploy === volumes.deploy && files.hasReleaseFiles(id) ? id : [],
    ),
    staged: files.transfers.verified,
    hasDatabase: listApplications(stateDir).some(
      name => readRunningRelease(stateDir, name)?.databases.length,
    ),
    applications: listApplications(stateDir).flatMap(name => readApplicationSummary(name, stateDir)),
    releases: host.application.complete.map(({ release }) => read(release) ?? null),
    running: keepIfValid(readRunningRelease(stateDir, application)),
    databaseRelease: read(readSavedApplicationOrEmpty(stateDir, application).databases),
    volumes,
    otherVolumes: listApplications(stateDir).flatMap(name => readUsedVolumes(name, stateDir)),
    found: next ? await inspectVolumes(files.data, next.volumes, counted, files.transfers.copied) : {},
    unsafeMounts: findUnsafeMounts(files.data, next?.mounts ?? []),
    written: next ? await findWrittenFiles(files.data, next.named) : [],
    backups: {
      password: repository.password,
      settings: repository.readSettings(),
      snapshots,
      direct: repository.catalog.direct,
    },
    joinList: readJoinList(),
    members: members.map(({ name, address, status, tags }) => ({
      name,
      ip: parseHostPort(address, 0)?.host ?? '',
      status,
      isBalancer: isBalancer(tags),
      applications: [...(host.applicationsByMember?.[name] ?? [])],
    })),
  }
  return { ...baseSurvey, agent }
}

async function init(request: RequestFor<'init'>, { socket }: OperationContext) {
  if (existsSync(CONFIG_FILE)) return { wasSetUp: true }
  const options = { ...DEFAULTS, ...request }
  await assertIsNewHost(false)
  const cluster = await observeCluster(options)
  if (cluster?.state === 'silent')
    throw new Error(
      `${hostname()} cannot reach ${cluster.peer}. Open ports 7946 (TCP and UDP), 7947 and 20000 to 32767 between the hosts. If they use a tunnel, allow its whole interface instead, for example with: ufw allow in on muster. If the hosts should connect through different addresses, set those addresses as cluster.bind in "hosts"`,
    )
  await configureHost(options).catch((failure: unknown) => {
    // Replace the message of an `InitRefusedError`, which says that nothing was changed, because this
    // deploy has already installed packages.
    throw failure instanceof InitRefusedError
      ? new Error(failure.problems.map(formatInitMessage).join('\n'))
      : failure
  })
  if (!(await enableAndStartMusterUnit()))
    throw new Error('this host does not run systemd, or has no systemd unit named muster')
  await stopIdleHaproxy()
  await waitForAgentStart(socket, true)
  return { wasSetUp: false }
}

async function setPublicIps(
  request: RequestFor<'setPublicIps'>,
  context: OperationContext,
): Promise<void> {
  const { stateDir } = await fetchHostReport(context)
  await writeFileAtomic(publicIpsPath(stateDir), JSON.stringify(request))
  context.onLine(`its public address is ${request.ips.join(' and ')}`)
  // If a running release has a failover hook, offer the release again so that the agent reloads it. The
  // hook only gets the new public IPs when its release is loaded.
  for (const application of listApplications(stateDir)) {
    if (readRunningRelease(stateDir, application)?.settings.balancer?.['failover'] === undefined)
      continue
    const release = readSavedApplication(stateDir, application).complete[0]?.release ?? ''
    await apiRequest(context.socket, 'POST /internal/offer', {
      application,
      release,
      keepsDatabases: true,
      isReplaced: true,
    })
  }
}

async function store(request: RequestFor<'store'>, context: OperationContext): Promise<void> {
  const { application, socket } = context
  const { id, release, keepsDatabases } = request
  const files = await context.host.getFiles()
  const host = await fetchHostReport(context)
  const write = (part: Release) =>
    writeFileAtomic(files.paths.release(id), JSON.stringify(toStoredRelease(part)))
  const read = (name: string | undefined) =>
    name === undefined ? undefined : readReleaseIfAny(host.stateDir, application, name)
  const stored = read(id)
  const running = read(host.application.complete[0]?.release)
  const isBroken =
    host.application.complete[0]?.release === id &&
    (stored === undefined || host.application.problem !== undefined)
  const isReplaced = isBroken || isPartialRelease(stored, host.isBalancer)
  const { deploy } = readVolumes(host.stateDir, application)
  if (stored === undefined || isReplaced) await write(release)
  const offer = { application, release: id, keepsDatabases }
  try {
    // Let the agent validate the release before `runFailoverHookCheck` runs the hook, because the agent rejects a
    // hook that users other than root can modify.
    await apiRequest(socket, 'POST /internal/offer', offer)
    // Skip the check in a rollback (`keepsDatabases`), which must work even if the external service
    // that the hook calls is down.
    if (!keepsDatabases) await runFailoverHookCheck(release, running, host.node, context)
  } catch (failure) {
    if (stored !== undefined && isReplaced) await write(stored)
    throw failure
  }
  for (const id of request.pins ?? []) await new Repository(host.stateDir, application).pin(id)
  await files.createVolumes(request, context.onLine)
  await files.prepareRelease(request, host.application, context)
  if (isReplaced) await apiRequest(socket, 'POST /internal/offer', { ...offer, isReplaced })
  context.host.stored.set(id, deploy)
}

/**
 * Waits for the application's services to stop, and kills any remaining processes. Unless `keepsFiles`
 * is set, it then snapshots any files that the application wrote outside its volumes.
 */
async function vacate(
  { isClean, named, keepsFiles }: RequestFor<'vacate'>,
  context: OperationContext,
): Promise<void> {
  const { signal, onLine } = context
  const files = await context.host.getFiles()
  const { stateDir } = await fetchHostReport(context)
  const waitForStop = async (timeoutMs = Number.POSITIVE_INFINITY) => {
    const result = await poll(() => isApplicationStopped(context, stateDir), {
      pauseMs: 200,
      timeoutMs,
      signal,
    })
    signal.throwIfAborted()
    return result
  }
  if (!(await waitForStop(CLEAN_STOP_TIMEOUT_MS)))
    onLine("waiting for all of the application's services to stop")
  if (isClean) await files.killProcesses()
  await waitForStop()
  await files.killProcesses()
  if (isClean) await files.deletePhpSessions()
  if (!keepsFiles) await files.setAsideWrittenFiles({ named, moved: [], onLine })
}

async function withdraw(request: RequestFor<'withdraw'>, context: OperationContext) {
  if (request.everything) {
    await preserveDataIfRemoved(context)
    const { application, stateDir } = await fetchHostReport(context)
    const isRemoved =
      application.offers.length === 0 && application.complete[0]?.release === EMPTY_RELEASE
    if (!isRemoved || !(await isApplicationStopped(context, stateDir)))
      throw new Error(
        `${application.name} is still running, or is being deployed again, so its secrets were not deleted`,
      )
  }
  return await withdrawSecrets(await context.host.getFiles(), request, context)
}

async function retire({ stopsAgent }: RequestFor<'retire'>, context: OperationContext) {
  const { application, socket, signal } = context
  const files = await context.host.getFiles()
  const { node, stateDir, isBalancer } = await fetchHostReport(context)
  if (stopsAgent && isBalancer) await moveTrafficAway(node, context)
  await files.setFence(true)
  const named = listDeclaredPathsInRelease(findLastRelease(files.data))
  await vacate({ isClean: false, named, keepsFiles: false }, context)
  await files.prune(context.onLine)
  // No later deploy comes back to a host that has forgotten the application, so first do what can fail.
  const everything = { services: [], routes: true, everything: true }
  await withdrawSecrets(files, everything, context)
  await apiRequest(socket, 'POST /internal/forget', { application })
  await files.setFence(false)
  const kept = await withdrawSecrets(files, everything, context)
  if (stopsAgent) await retireAgent(socket, stateDir, signal)
  return kept
}

/** Returns true if the application has no services and no scheduled runs left on this host. */
async function isApplicationStopped(
  { application, socket }: OperationContext,
  stateDir: string,
): Promise<boolean> {
  const { services } = await retryOnAgentTimeout(() => apiRequest(socket, 'GET /v1/status'))
  return (
    readReleasesUsedByRuns(stateDir, application).length === 0 &&
    services.every(({ name }) => getApplicationPrefix(name) !== application)
  )
}

/**
 * If the application was removed, saves its volumes as pinned snapshots, and also takes snapshots of
 * the files that it wrote in its containers. Otherwise `docker system prune` could destroy that data,
 * because it deletes stopped containers and can delete unused volumes.
 */
async function preserveDataIfRemoved(context: OperationContext): Promise<void> {
  const { host, application, signal, onLine } = context
  const files = await host.getFiles()
  const { stateDir, volumes } = files.data
  const [last] = readSavedApplication(stateDir, application).complete
  if (last?.release !== EMPTY_RELEASE) return
  const warn = (failure: unknown) =>
    onLine(
      `warning: DO NOT PRUNE Docker's containers or volumes on this host until you have run this command again. The application's data may not have been copied out of them yet: ${messageOf(failure)}`,
    )
  const wait = { pauseMs: 200, timeoutMs: 2 * AGENT_WAIT_MS, signal }
  if (!(await poll(() => isApplicationStopped(context, stateDir), wait)))
    return warn("the application's services have not stopped yet")
  await files.killProcesses()
  await files
    .setAsideWrittenFiles({
      named: listDeclaredPathsInRelease(findLastRelease(files.data)),
      moved: [],
      onLine,
    })
    .catch(warn)
  const { ip } = await fetchHostReport(context)
  const removal = last.number
  for (const { name: volume, generation, ip: own } of readVolumes(stateDir, application).volumes) {
    const isKept = volumes.snapshots
      .list()
      .some(each => each.volume === volume && each.removal === removal)
    if (own !== ip || isBindMount(volume) || isKept) continue
    const snapshot = await snapshotVolume(files.data, {
      volume,
      generation,
      reason: 'removed',
      removal,
    }).catch(warn)
    if (snapshot)
      onLine(
        `the volume ${volume} was kept, and the pinned snapshot ${shortIdOf(snapshot)} has a copy of it`,
      )
  }
}

/**
 * If another deploy has a lease on this host, waits long enough for an abandoned lease to expire. A
 * deploy abandons its leases if its agent dies or loses its network connection, and those leases would
 * make this deploy fail. If the lease still exists after the wait, the other deploy is still running,
 * and `muster deploy` waits for that deploy in a later step.
 * @throws RefusedError if the lease ended, because the other deploy may have changed the hosts. The
 *   command then plans again.
 */
async function waitForAbandonedLease(context: OperationContext): Promise<void> {
  const { signal, onLine } = context
  const fetchLease = async () => (await fetchHostReport(context)).application.lease
  const lease = await fetchLease()
  if (lease === undefined) return
  onLine(`waiting for a deploy by ${lease.user} to finish`)
  const hasEnded = await poll(async () => (await fetchLease()) === undefined, {
    pauseMs: 500,
    timeoutMs: LEASE_MS + LEASE_MARGIN_MS,
    signal,
  })
  signal.throwIfAborted()
  if (hasEnded) throw new RefusedError(`a deploy by ${lease.user} started first`)
}

/**
 * Withdraws this host's permission to run any deploy that is newer than `stop`, the number of the
 * deploy that stopped the application. None of those deploys can then complete on this host.
 * @throws Error if a deploy is running here, or if one of those deploys has already completed on
 *   another host.
 */
async function withdrawOffers(stop: number, context: OperationContext): Promise<void> {
  const { application, socket } = context
  const { application: report, node: job } = await fetchHostReport(context)
  const offers = report.offers.filter(({ number }) => number > stop)
  if (report.lease || offers.some(({ number }) => number === report.inCluster?.number))
    throw new Error('a deploy is still finishing on this host. Try again in a minute')
  for (const { number, release } of offers) {
    const request = { application, number, release, job, stage: 'closed' } as const
    await poll(async () => !(await apiRequest(socket, 'POST /internal/lease', request)).isWorking, {
      pauseMs: 200,
    })
  }
}

async function snapshots(_: unknown, { application, socket }: OperationContext) {
  const own = await apiRequest(socket, 'GET /internal/backups', { application })
  const result = { snapshots: [...own.snapshots], offsite: [] }
  return await apiRequest(
    socket,
    'GET /internal/offsite-backups',
    { application },
    AbortSignal.timeout(2 * AGENT_WAIT_MS),
  ).then(
    offsite => ({ ...result, offsite: [...offsite.snapshots] }),
    failure => ({ ...result, problem: messageOf(failure) }),
  )
}

async function backUp(
  { volume, isForever }: RequestFor<'backUp'>,
  context: OperationContext,
): Promise<void> {
  const { application, socket, signal } = context
  const { stateDir, ip } = await fetchHostReport(context)
  const settings = new Repository(stateDir, application).readSettings()
  if (settings === undefined || !isBackedUp(volume, settings)) return
  await apiRequest(socket, 'POST /internal/backups', { application, beforeChangeOf: volume })
  const task = `snapshot of ${volume}`
  const read = () => apiRequest(socket, 'GET /internal/backups', { application })
  const report = await poll(() => read().then(now => !now.pending?.includes(task) && now), {
    pauseMs: 100,
    signal,
  })
  signal.throwIfAborted()
  const repository = new Repository(stateDir, application)
  const { snapshots: local, lacksRoom = [] } = repository.catalog
  const isDirect = lacksRoom.includes(volume)
  const latest = (isDirect ? report?.inInbox : local)?.find(
    each => each.volume === volume && each.ip === ip,
  )
  const problem = report?.problems.find(each => each.task === task)?.text
  if (problem !== undefined || latest === undefined)
    throw new Error(
      `the backup of ${volume} failed: ${problem ?? (isDirect ? 'the disk has no room for it' : 'it has no snapshot')}`,
    )
  if (!isDirect) await (isForever ? repository.pin(latest.id) : repository.pinBeforeChange(latest))
  context.onLine(
    `the volume ${volume} was backed up. To return to that data later: ${shell`muster restore --snapshot ${shortIdOf(latest)}`}`,
  )
}

/**
 * Sets or removes the fence, a file that tells the agent to keep the application stopped on this host.
 * After setting the fence, this gives the agent time to stop the application cleanly, and then stops
 * any remaining containers and processes directly. It throws if the agent still lists the application's
 * services after a further wait, because an agent that hasn't noticed the fence would restart them.
 */
async function fence(
  { stateDir, isFenced }: RequestFor<'fence'>,
  context: OperationContext,
): Promise<void> {
  const { application, socket, host, onLine } = context
  const files = await host.getFiles(stateDir)
  await files.setFence(isFenced)
  if (!isFenced) return
  const hasStopped = async () => {
    const status = await apiRequest(
      socket,
      'GET /v1/status',
      {},
      AbortSignal.timeout(AGENT_RESPONSE_TIMEOUT_MS),
    ).catch(() => undefined)
    return (status?.services ?? []).every(({ name }) => getApplicationPrefix(name) !== application)
  }
  await poll(hasStopped, { pauseMs: 200, timeoutMs: CLEAN_STOP_TIMEOUT_MS })
  await files.stopWriters()
  if (!(await poll(hasStopped, { pauseMs: 200, timeoutMs: AGENT_WAIT_MS })))
    throw new Error(
      `the agent on this host did not stop ${application}. Stop that agent, and try again`,
    )
  onLine(`stopped ${application} here`)
}

async function follow({ id, node }: RequestFor<'follow'>, context: OperationContext) {
  const { application: service, socket, signal, onReport } = context
  for (let after = 0; ;) {
    const request = { service, id, node, after, wait: FOLLOW_WAIT_MS }
    const ask = () => apiRequest(socket, 'GET /internal/deploy', request, signal)
    // If the agent still doesn't respond after `AGENT_WAIT_MS`, make one last request so that its error
    // is thrown.
    const report =
      (await poll(() => ask().catch(() => undefined), {
        pauseMs: 500,
        timeoutMs: AGENT_WAIT_MS,
        signal,
      })) ?? (await ask())
    onReport(report)
    if (report.end !== undefined) return report
    after = report.count
  }
}

/**
 * Returns true if the state has this version's format. It doesn't between the installation of a new
 * version and the start of its agent.
 * @throws if the format is newer
 */
async function isStateMigrated(socket: string, stateDir: string): Promise<boolean> {
  if (assertKnownFormat(stateDir)?.number === FORMAT.number) return true
  // An agent can't record the format on a full disk.
  const signal = AbortSignal.timeout(AGENT_RESPONSE_TIMEOUT_MS)
  const agent = await apiRequest(socket, 'GET /v1/version', {}, signal).catch(() => undefined)
  return agent?.version === VERSION
}

function fetchHostReport(
  { socket, application }: Pick<OperationContext, 'socket' | 'application'>,
  signal?: AbortSignal,
) {
  const ask = () => apiRequest(socket, 'GET /internal/application', { application }, signal)
  return signal ? ask() : retryOnAgentTimeout(ask)
}

/**
 * If the failover hook or its inputs changed, runs the hook's `check` action so that it can validate
 * its token and domains.
 * @throws Error with the last line of the hook's output if the check fails.
 */
async function runFailoverHookCheck(
  release: Release,
  running: Release | undefined,
  node: string,
  { signal, onLine }: OperationContext,
): Promise<void> {
  const inputs = buildFailoverHookInputs(release, node)
  const before = buildFailoverHookInputs(running, node)
  if (isDeepStrictEqual(inputs, before)) return
  const { callHook } = await import('../../../balancer/vip/index.ts')
  for (const input of inputs ?? []) {
    const problem = await callHook('check', input, systemClock, signal)
    if (problem !== undefined) throw new Error(`balancer.failover.hook failed its check: ${problem}`)
    onLine('balancer.failover.hook passed its check')
  }
}

function buildFailoverHookInputs(release: Release | undefined, node: string) {
  const { address = [], failover, pools } = release?.settings.balancer ?? { pools: {} }
  const settings = { address: sharedAddresses.parse(address), failover: failoverSchema.parse(failover) }
  const { hook: command, env, public_ips: publicIps } = settings.failover
  if (command === null) return []
  return listElectedAddresses(settings).map(ip => ({
    command,
    env,
    ip,
    node,
    publicIps,
    domains: listPublicDomains(pools),
  }))
}

/**
 * Returns a summary of where an application runs and which parts of it this host has. Returns an empty
 * array if the application was removed or its files are damaged.
 */
function readApplicationSummary(name: string, stateDir: string) {
  try {
    const [deploy] = readSavedApplication(stateDir, name).complete
    if (deploy === undefined || deploy.release.startsWith(EMPTY_RELEASE)) return []
    return summarizeApplication(name, readRelease(stateDir, name, deploy.release))
  } catch {
    return []
  }
}

function readUsedVolumes(application: string, stateDir: string) {
  const table = readVolumes(stateDir, application)
  const volumes = table.volumes.filter(({ deploy }) => deploy === table.deploy)
  return volumes.length === 0
    ? []
    : { ...table, volumes, application, isRemoved: !readRunningRelease(stateDir, application)?.origin }
}

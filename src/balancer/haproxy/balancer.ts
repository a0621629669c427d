import { type Address, type Clock, type Log, sleep } from '../../base/tools/index.ts'
import { type AccessRecord, parseAccessRecord } from './access-record.ts'
import { PassLoop } from './apply/pass-loop.ts'
import { createFrontendMatcher, resolveBackendPool } from './backends.ts'
import {
  assertRunDirUsableForSockets,
  type BalancerConfig,
  maintenanceMapPath,
  OWN_REQUESTS,
  socketPaths,
} from './config/config.ts'
import type { AttachedFiles } from './apply/attached-files.ts'
import { type RequestQueue, listQueuedPools } from './drivers/request-queue.ts'
import { writeIfChanged } from './drivers/config-files.ts'
import type { HaproxyControl } from './drivers/haproxy-control.ts'
import { type HaproxyProblem, toHaproxyProblem, RuntimeSocketError } from './config/errors.ts'
import { BASIC_LOG_FORMAT } from './file/access-log.ts'
import { serverLines } from './file/config-structure.ts'
import { hasSharedTables } from './file/peers.ts'
import { hasProtectionLines, type MaintenancePages, maintenanceMap } from './file/protections.ts'
import { logsToStdout, findMissingSettings } from './file/missing-settings.ts'
import {
  type DetectionChange,
  type MemberStates,
  NO_SITE_POOL,
  type Outlier,
  type PoolLists,
  serverKey,
  type WantedServer,
} from '../pool/index.ts'
import { isHaproxyNotRunningError } from './apply/file-repair.ts'
import type { ConnectionSample } from './apply/connection-limits.ts'
import type { CheckChange } from './apply/decisions.ts'
import type { AcmeTexts, ActivationRequest, ChangePreview, Reconciler } from './apply/reconciler.ts'
import type { ChangeAuthor, PassCause, Receipt } from './apply/receipts.ts'
import type { BackendTotals } from './drivers/running-totals.ts'
import type { HaproxyProcess } from './drivers/supervised-process.ts'
import { type OwnRequest, type OwnResponse, sendOwnRequest } from './drivers/own-request.ts'
import { loadTemplate } from './load-template.ts'
import type { CompiledConfig, FileLimit } from './plan/layout.ts'
import { unusedSettingsText } from './sentences.ts'
import { ServerFilter } from './server-filter.ts'
import { type BalancerStatus, belongsToMember, buildPoolStatuses } from './status.ts'

interface ServerListOptions {
  /** When this node first joined the cluster, in milliseconds on the monotonic clock. */
  readonly joinedAtMs?: number | undefined
  /** All known members by name. If a server is no longer announced, its member's state explains why. */
  readonly members?: MemberStates
  /**
   * The state of each pool's server lists, for the pools that get their servers from a list such as a
   * file or a registry.
   */
  readonly lists?: ReadonlyMap<string, PoolLists>
  /**
   * Maps each pool to the number of requests that one replica of its service can handle concurrently.
   */
  readonly concurrencies?: ReadonlyMap<string, number>
  /**
   * The pools that are being deployed, and so may have servers from two releases. In these pools, a web
   * page's requests for scripts and data go to the server that served the page.
   */
  readonly deployingPools?: ReadonlySet<string>
  /** The events that may have changed the list of servers. They are listed in the next receipt. */
  readonly causes?: readonly PassCause[]
}

export interface BalancerDeps {
  readonly clock: Clock
  readonly log: Log
  readonly haproxyProcess: HaproxyProcess
  /** The pools that are in maintenance mode at startup. */
  readonly maintenance?: MaintenancePages
  /** Lets a test replace the component that talks to HAProxy. */
  readonly makeControl?: (...parts: ConstructorParameters<typeof HaproxyControl>) => HaproxyControl
}

interface BalancerParts extends BalancerDeps {
  readonly control: HaproxyControl
  readonly reconciler: Reconciler
  /** The sockets where requests wait while a pool has no server. */
  readonly requestQueue: RequestQueue
  /** Why HAProxy was not started with the newest configuration. */
  readonly startProblem: HaproxyProblem | undefined
  readonly wasHaproxyRunning: boolean
}

/**
 * The interface through which other modules use a running HAProxy. They set the desired servers and
 * configuration, and read the status. `PassLoop` then brings HAProxy into the desired state.
 */
export class Balancer implements AsyncDisposable {
  readonly #parts: BalancerParts
  readonly #passes: PassLoop
  readonly #filter: ServerFilter
  readonly #stopProcessReports: (() => void) | undefined
  #startProblem: HaproxyProblem | undefined
  #unusedWarning: string | undefined
  #lastServerCounts: ReadonlyMap<string, { readonly ready: number }> = new Map()

  constructor(parts: BalancerParts) {
    this.#parts = parts
    this.#passes = new PassLoop(parts)
    this.#filter = new ServerFilter(parts.log)
    parts.reconciler.wake = () => this.wake()
    this.#startProblem = parts.startProblem
    this.#stopProcessReports = parts.haproxyProcess.onChange?.(() => this.wake())
    this.#logUnusedSettings()
  }

  /** Sets the servers that HAProxy should have, and requests a pass. Invalid servers are rejected. */
  setServers(servers: readonly WantedServer[], options: ServerListOptions = {}): void {
    const { reconciler } = this.#parts
    if (options.joinedAtMs !== undefined) reconciler.decisions.joinedAtMs ??= options.joinedAtMs
    reconciler.decisions.table.lists = options.lists ?? new Map()
    reconciler.limits.concurrencies = options.concurrencies ?? new Map()
    reconciler.decisions.deployingPools = options.deployingPools ?? new Set()
    const valid = this.#filter.filterValid(servers)
    this.#parts.requestQueue.setStoppedPools(findDrainedPools(valid))
    reconciler.setServers(valid, options.members, options.causes)
    this.wake()
  }

  /**
   * Feeds a traffic sample to outlier detection, and adjusts the servers' connection limits. Call this
   * with every sample.
   */
  addTrafficSample(sample: ConnectionSample): void {
    if (this.#parts.reconciler.addSample(sample)) this.wake()
  }

  /**
   * Requests a pass if a pool's number of servers in rotation has changed, for example because a health
   * check failed. Call this with every sample, because a large load balancer runs few passes by itself.
   */
  watchServerCounts(pools: ReadonlyMap<string, { readonly ready: number }>): void {
    const before = this.#lastServerCounts
    this.#lastServerCounts = pools
    if (pools.entries().some(([pool, { ready }]) => ready !== before.get(pool)?.ready)) this.wake()
  }

  hasOutliers(): boolean {
    return this.#parts.reconciler.decisions.detections.some(({ detector }) => detector === 'outlier')
  }

  /**
   * Returns outlier detection's verdict on a server, and whether the server recently responded
   * successfully.
   * @param endpoint `ip:port`
   */
  outlierStatus(
    pool: string,
    endpoint: string,
  ): { verdict: Outlier | undefined; isAnswering: boolean } {
    const { reconciler, clock } = this.#parts
    const outliers = reconciler.decisions.table.outlierDetection.outliersOf(pool)
    const key = serverKey(pool, endpoint)
    return {
      verdict: outliers?.verdictOf(key),
      isAnswering: outliers?.isAnswering(key, clock.nowMs()) === true,
    }
  }

  /**
   * Calls the listener for each change that Muster makes to HAProxy.
   * @returns a function that removes the listener
   */
  onReceipt(listener: (receipt: Receipt) => void): () => void {
    return this.#parts.reconciler.receiptListeners.add(listener)
  }

  /** Calls the listener whenever a server's health checks start to fail or to pass. */
  onHealthChange(listener: (change: CheckChange) => void): () => void {
    return this.#parts.reconciler.decisions.checkListeners.add(listener)
  }

  /**
   * Calls the listener with the pool's name whenever a request begins to wait in the `RequestQueue`.
   * Large uploads are not reported, because they wait inside HAProxy.
   */
  onRequestQueued(listener: (pool: string) => void): () => void {
    return this.#parts.requestQueue.waitListeners.add(listener)
  }

  /**
   * Marks the pools in which a server is starting, so that their requests may wait longer than
   * `hold.time`. Call this once a second.
   */
  setStartingPools(pools: readonly string[]): void {
    const { requestQueue, control } = this.#parts
    requestQueue.setStartingPools(new Set(pools))
    control.markPools('starting', pools).catch(() => undefined) // the next call tries again
  }

  /** Calls the listener when outlier detection finds a fault, and again when the fault is resolved. */
  onDetectionChange(listener: (change: DetectionChange) => void): () => void {
    return this.#parts.reconciler.decisions.detectionListeners.add(listener)
  }

  /**
   * Reports what a configuration would change, how the change would be applied, and whether HAProxy
   * would reject it. Rereads the template and the files that it refers to, but changes nothing.
   * @param config defaults to the active configuration
   * @throws BalancerConfigError, TemplateError, RuntimeSocketError
   */
  async plan(config?: BalancerConfig): Promise<ChangePreview> {
    const compiled = await this.#compile(config)
    const preview = await this.#passes.betweenPasses(() =>
      this.#parts.reconciler
        .preview(compiled, this.#passes.isHaproxyDown)
        .catch(rethrowWithClearMessage),
    )
    const warnings = [preview.warning, describeUnusedSettings(compiled)].filter(
      text => text !== undefined,
    )
    return { ...preview, warning: warnings.length === 0 ? undefined : warnings.join('; ') }
  }

  /**
   * Activates a configuration, after rereading the template and the files that it refers to. If the
   * configuration is rejected, nothing changes.
   * @param config defaults to the active configuration. Changes to `haproxy`, `configPath` and `runDir`
   *   only take effect when the agent restarts.
   * @returns undefined if there was nothing to change
   * @throws BalancerConfigError, TemplateError, ConfigRefusedError, BindError, ReloadFailedError,
   *   PlanStaleError, RuntimeSocketError
   */
  async apply(
    config: BalancerConfig | undefined,
    order: ActivationRequest,
  ): Promise<Receipt | undefined> {
    const compiled = await this.#compile(config)
    const { clock, reconciler } = this.#parts
    // Wait for the reload interval here rather than inside `betweenPasses`, which blocks all other
    // updates to HAProxy.
    await sleep(clock, reconciler.reloadWaitMs(), this.#passes.signal)
    const receipt = await this.#passes.betweenPasses(() => this.#changeConfig(compiled, order))
    this.#startProblem = undefined
    this.#logUnusedSettings()
    this.wake()
    return receipt
  }

  /**
   * Reloads HAProxy with the active configuration, without rereading the template.
   * @throws ConfigRefusedError, BindError, ReloadFailedError, RuntimeSocketError
   */
  async reload(author: ChangeAuthor): Promise<void> {
    const { clock, reconciler } = this.#parts
    await sleep(clock, reconciler.reloadWaitMs(), this.#passes.signal)
    await this.#passes.betweenPasses(() =>
      this.#changeConfig(reconciler.layout, { ...author, reload: true }),
    )
    this.wake()
  }

  /**
   * Changes the configuration. During the change, the request queue accepts requests for both the old
   * and the new pools.
   */
  async #changeConfig(
    compiled: CompiledConfig,
    order: ActivationRequest,
  ): Promise<Receipt | undefined> {
    const { requestQueue, reconciler } = this.#parts
    const newPools = listQueuedPools(compiled.config)
    const newPaths = new Set(newPools.map(({ path }) => path))
    const removedPools = listQueuedPools(reconciler.layout.config).filter(
      ({ path }) => !newPaths.has(path),
    )
    await requestQueue.setPools([...removedPools, ...newPools])
    try {
      return await reconciler
        .activateConfig(compiled, order, this.#passes.isHaproxyDown, this.#passes.signal)
        .catch(rethrowWithClearMessage)
    } finally {
      await requestQueue.setPools(listQueuedPools(reconciler.layout.config))
    }
  }

  /**
   * Logs a warning about unused settings. The same warning isn't repeated, because the configuration is
   * applied again whenever container labels change.
   */
  #logUnusedSettings(): void {
    const warning = describeUnusedSettings(this.#parts.reconciler.layout)
    if (warning !== undefined && warning !== this.#unusedWarning) this.#parts.log.warn({}, warning)
    this.#unusedWarning = warning
  }

  async #compile(newConfig: BalancerConfig | undefined): Promise<CompiledConfig> {
    const current = this.#parts.reconciler.layout.config
    const { configPath, runDir, workerUser, hasIpv6 } = current
    const config =
      newConfig === undefined ? current : { ...newConfig, configPath, runDir, workerUser, hasIpv6 }
    assertRunDirUsableForSockets(config)
    return { config, render: await loadTemplate(config) }
  }

  /**
   * Updates certificates or maps in the running HAProxy. This works even if the disk is full, or if a
   * problem with another file would make a reload fail.
   * @param texts the new content of each file, by path
   * @returns false if the change needs a reload, in which case nothing was changed
   * @throws RuntimeSocketError, UnknownReplyError
   */
  updateFilesWithoutReload(texts: ReadonlyMap<string, string>, author: ChangeAuthor): Promise<boolean> {
    return this.#passes.betweenPasses(() =>
      this.#parts.reconciler.updateFilesWithoutReload(texts, author),
    )
  }

  /**
   * Replaces the ACME certificates in the running HAProxy with exactly this set. This works even if the
   * disk is full, or if a problem with another file would make a reload fail. The certificates are sent
   * in batches, so that passes can run in between.
   * @returns false if the change needs a reload
   * @throws RuntimeSocketError, UnknownReplyError
   */
  async setCertificates(texts: AcmeTexts, author: ChangeAuthor): Promise<boolean> {
    const { reconciler } = this.#parts
    while (true) {
      const step = await this.#passes.betweenPasses(() =>
        reconciler.sendCertificateBatch(texts, author),
      )
      if (step !== 'partly') return step === 'done'
    }
  }

  /**
   * Serves a maintenance page to the clients of the given pools, and takes all other pools out of
   * maintenance mode. HAProxy is only reloaded if the change can't be made at runtime.
   * @throws RuntimeSocketError, UnknownReplyError, or a system error
   */
  async setMaintenance(pages: MaintenancePages, author: ChangeAuthor): Promise<void> {
    const { config } = this.#parts.reconciler.layout
    const path = maintenanceMapPath(config)
    const text = maintenanceMap(pages, config)
    await writeIfChanged(path, text)
    if (!(await this.updateFilesWithoutReload(new Map([[path, text]]), author)))
      await this.reload(author)
  }

  /** Returns the names of the HTTP pools, which are the pools that can be put into maintenance mode. */
  httpPools(): string[] {
    const pools = Object.entries(this.#parts.reconciler.layout.config.pools)
    return pools.flatMap(([name, { mode }]) => (mode === 'http' && name !== NO_SITE_POOL ? name : []))
  }

  /**
   * Returns false if the pool is unknown, or if a custom template lacks the configuration lines that
   * the pool needs for maintenance mode.
   */
  supportsMaintenanceMode(pool: string): boolean {
    return hasProtectionLines(this.#parts.control.loaded, pool)
  }

  /**
   * Ends the ejection of a server that failed too often, so that it can receive traffic again.
   * @param endpoint `ip:port`
   */
  endEjection(pool: string, endpoint: string): void {
    const { clock, reconciler } = this.#parts
    const { table } = reconciler.decisions
    const key = table.get(pool, endpoint)?.key
    if (key === undefined || table.outlierDetection.ejectedUntilMs(key, clock.nowMs()) === undefined)
      return
    table.outlierDetection.forget(key)
    this.wake()
  }

  /**
   * Lets a failed member's server return to rotation if it passes a probe. This takes effect after the
   * next call to `setServers`.
   * @param endpoint `ip:port`
   */
  readmit(pool: string, endpoint: string): void {
    this.#parts.reconciler.decisions.table.readmit(pool, endpoint)
  }

  /** Requests a pass. */
  wake(): void {
    this.#passes.wake()
  }

  /** Resolves when no pass is running or requested, even if the last pass failed. */
  whenIdle(): Promise<void> {
    return this.#passes.whenIdle()
  }

  /** Adds the member's name after each slot in a line of HAProxy's log: `web/slot1 (web-1)`. */
  addMemberNames(line: string): string {
    return line.replaceAll(/[\w.-]{1,55}\/slot\d{1,5}\b/g, server => {
      const member = this.#parts.reconciler.layout.findMemberInSlot(server)
      return member === undefined ? server : `${server} (${member})`
    })
  }

  /** Returns every name that `parseAccessLine` may give to a server. */
  listServerNames(): string[] {
    const { decisions, layout } = this.#parts.reconciler
    return [...decisions.table.all().map(({ wanted }) => wanted.name), ...layout.listMembersInSlots()]
  }

  /** Returns true if HAProxy writes an access log that `parseAccessLine` can parse. */
  writesAccessLog(): boolean {
    const { loaded } = this.#parts.control
    const hasFormat = loaded.some(({ lines }) => lines.some(line => line.includes(BASIC_LOG_FORMAT)))
    return hasFormat && logsToStdout(loaded)
  }

  /**
   * Sends a GET request through HAProxy to a specific server.
   * @returns undefined if HAProxy's configuration has no route for Muster's own requests to that pool
   * @throws a system error if HAProxy doesn't respond
   */
  async sendOwnRequest(request: OwnRequest): Promise<OwnResponse | undefined> {
    const { control, reconciler } = this.#parts
    if (!serverLines(control.loaded).has(`${OWN_REQUESTS}/${request.pool}`)) return undefined
    return await sendOwnRequest(socketPaths(reconciler.layout.config).ownRequests, request)
  }

  /** Returns true if HAProxy has stick tables that `linkStickTables` can share with other load balancers. */
  hasSharedTables(): boolean {
    return hasSharedTables(this.#parts.control.loaded)
  }

  /**
   * Parses a line of HAProxy's output as an access log entry. Returns undefined if the line is
   * something else.
   */
  parseAccessLine(line: string): AccessRecord | undefined {
    return parseAccessRecord(line, this.#parts.reconciler)
  }

  /** Returns the certificates that HAProxy has loaded, or undefined right after startup. */
  certificates(): AttachedFiles['certificates'] {
    return this.#parts.reconciler.files.certificates
  }

  /**
   * Returns the name under which a backend's requests are counted, or undefined if they aren't counted.
   */
  resolveBackendPool(backend: string): string | undefined {
    const { control, reconciler } = this.#parts
    return resolveBackendPool(backend, reconciler.layout, control.loaded)
  }

  /**
   * Returns the `ip:port` endpoints that a member announces for an HAProxy server (`backend/server`),
   * if they differ from HAProxy's address for that server. They differ when the template changes or
   * omits the port. Otherwise returns undefined.
   */
  findAnnouncedEndpoints(server: string): readonly string[] | undefined {
    return this.#parts.reconciler.decisions.findAnnouncedEndpoints(server)
  }

  /**
   * Returns true if the server is a slot that isn't assigned to anything.
   * @param server the backend and server name, such as `web/slot1`
   */
  isFreeSlot(server: string): boolean {
    return this.#parts.reconciler.layout.isFreeSlot(server)
  }

  /** Returns a function that tests whether HAProxy itself listens on an address. */
  createFrontendMatcher(): (address: Address) => boolean {
    const { control, reconciler } = this.#parts
    return createFrontendMatcher(control.loaded, reconciler.layout.config.node.ip)
  }

  /**
   * Reads the counters of all backends. The counters keep their values across reloads.
   * @throws RuntimeSocketError
   */
  readCounters(): Promise<BackendTotals[]> {
    const { totals, oldWorkers } = this.#parts.control
    return totals.read(oldWorkers.map(({ pid }) => pid))
  }

  /**
   * Returns how many connections were refused because HAProxy was nearly full, as of the last call to
   * `readCounters`.
   */
  countRefusedConnections(): number {
    return this.#parts.control.totals.refused
  }

  /**
   * Returns HAProxy's limit on open files if it is too low for `max_connections`, or undefined
   * otherwise.
   */
  restrictingFileLimit(): FileLimit | undefined {
    return this.#parts.reconciler.layout.findRestrictingFileLimit()
  }

  /**
   * Counts each pool's requests that are waiting for a server (`now`), and the total that have had to
   * wait (`ever`). Pools with no such requests are omitted.
   */
  countWaitingRequests(): Map<string, { readonly now: number; readonly ever: number }> {
    return this.#parts.requestQueue.countsByPool()
  }

  /**
   * Returns the status of HAProxy and its pools.
   * @param onlyPool if set, the other pools are omitted
   */
  status(onlyPool?: string): BalancerStatus {
    const { control, reconciler, haproxyProcess } = this.#parts
    const { lastFailure } = this.#passes
    const passProblem = lastFailure === undefined ? undefined : toHaproxyProblem(lastFailure)
    const isUnreachable = lastFailure instanceof RuntimeSocketError
    const parts = this.#parts
    return {
      haproxy: {
        version: control.version,
        workerPid: control.workerPid,
        state: isUnreachable ? 'unreachable' : haproxyProcess.status().state,
        adopted: this.#parts.wasHaproxyRunning,
        oldWorkers: control.oldWorkers,
      },
      pools: buildPoolStatuses(this.#parts, onlyPool),
      reloads: reconciler.reloadCount,
      runtimeCommands: reconciler.commandCount,
      refused: this.#filter.refusedCount,
      problem: reconciler.problem ?? this.#startProblem ?? passProblem,
      // This is a getter because it scans HAProxy's whole configuration, and few callers need the
      // result.
      get missingSettings() {
        const { config, render } = reconciler.layout
        const missing = findMissingSettings(control.loaded, config, control.version, server =>
          belongsToMember(server, parts),
        )
        const paths = render.unusedSettings ?? []
        return paths.length === 0 ? missing : [{ setting: 'unused', paths } as const, ...missing]
      },
      lacksAccessLog: !logsToStdout(control.loaded),
      drifts: reconciler.drift.reports,
      detections: reconciler.decisions.detections,
    }
  }

  async stop(options: { readonly keepHaproxy: boolean }): Promise<void> {
    const stopping = this.#passes.stop()
    this.#stopProcessReports?.()
    this.#parts.reconciler.decisions.stop()
    await stopping
    await this.#parts.reconciler.flushFile()
    if (!options.keepHaproxy) {
      await this.#parts.haproxyProcess.stop()
      await this.#parts.control.removeSockets()
    }
    await this.#parts.requestQueue.stop()
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.stop({ keepHaproxy: true })
  }
}

function describeUnusedSettings({
  render: { unusedSettings = [] },
}: CompiledConfig): string | undefined {
  return unusedSettings.length === 0 ? undefined : unusedSettingsText(unusedSettings)
}

/** Finds the pools in which an operator has drained every server. */
function findDrainedPools(servers: readonly WantedServer[]): Set<string> {
  const pools = new Set(servers.map(({ pool }) => pool))
  for (const { pool, drain } of servers)
    if (drain === undefined || drain.code === 'list-drains') pools.delete(pool)
  return pools
}

/** Rethrows the error, with a clearer message if HAProxy isn't running. */
function rethrowWithClearMessage(failure: unknown): never {
  if (!isHaproxyNotRunningError(failure)) throw failure
  throw new RuntimeSocketError('HAProxy is still starting; try again in a moment', {
    cause: failure,
  })
}

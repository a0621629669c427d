import { type Address, type Clock, type Log, sleep } from '../../base/tools/index.ts'
import { type AccessRecord, accessRecordOf } from './access-record.ts'
import { PassLoop } from './apply/pass-loop.ts'
import { frontendTest, poolOfBackend } from './backends.ts'
import {
  assertRunDir,
  type BalancerConfig,
  maintenancePath,
  OWN_REQUESTS,
  socketPaths,
} from './config/config.ts'
import type { AttachedFiles } from './apply/attached-files.ts'
import { type RequestQueue, queuedPools } from './drivers/request-queue.ts'
import { writeIfChanged } from './drivers/files.ts'
import type { HaproxyControl } from './drivers/haproxy-control.ts'
import { type HaproxyProblem, problemOf, RuntimeSocketError } from './config/errors.ts'
import { BASIC_LOG_FORMAT } from './file/access-log.ts'
import { serverLines } from './file/config-structure.ts'
import { hasSharedTables } from './file/peers.ts'
import { hasProtectionLines, type MaintenancePages, maintenanceMap } from './file/protections.ts'
import { logsToStdout, missingSettings } from './file/retries.ts'
import {
  type DetectionChange,
  type MemberStates,
  NO_SITE_POOL,
  type Outlier,
  type PoolLists,
  serverKey,
  type WantedServer,
} from '../pool/index.ts'
import { isNotRunning } from './apply/file-repair.ts'
import type { ConnectionSample } from './apply/connection-limits.ts'
import type { CheckChange } from './apply/decisions.ts'
import type { AcmeTexts, Order, Preview, Reconciler } from './apply/reconciler.ts'
import type { Author, PassCause, Receipt } from './apply/receipts.ts'
import type { BackendTotals } from './drivers/running-totals.ts'
import type { HaproxyProcess } from './drivers/supervised-process.ts'
import { type OwnRequest, type OwnResponse, sendOwnRequest } from './drivers/own-request.ts'
import { loadTemplate } from './load-template.ts'
import type { CompiledConfig, FileLimit } from './plan/layout.ts'
import { unusedSettingsText } from './sentences.ts'
import { ServerFilter } from './server-filter.ts'
import { type BalancerStatus, hasMember, poolStatuses } from './status.ts'

interface ServerListOptions {
  /** The time at which this node first joined the cluster, in ms of the clock. */
  readonly joinedAtMs?: number | undefined
  /** All known members by name. If a server is no longer announced, its member's state explains why. */
  readonly members?: MemberStates
  /**
   * Maps each pool that takes servers from lists, such as a file or a registry, to the state of its
   * lists.
   */
  readonly lists?: ReadonlyMap<string, PoolLists>
  /** Maps a pool to the number of requests that one replica of its service can work on at once. */
  readonly concurrencies?: ReadonlyMap<string, number>
  /** The pools that may have servers of two releases. There, the requests of a page go to its server. */
  readonly deployingPools?: ReadonlySet<string>
  /** The events that may have changed the list of servers. The next receipt names them. */
  readonly causes?: readonly PassCause[]
}

export interface BalancerDeps {
  readonly clock: Clock
  readonly log: Log
  readonly haproxyProcess: HaproxyProcess
  /** The pools that are in maintenance at the start. */
  readonly maintenance?: MaintenancePages
  /** A test can replace the part that talks to HAProxy. */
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
 * The interface of a running HAProxy for other modules. They set its servers and its configuration, and
 * read its status. `PassLoop` then brings HAProxy into that state.
 */
export class Balancer implements AsyncDisposable {
  readonly #parts: BalancerParts
  readonly #passes: PassLoop
  readonly #filter: ServerFilter
  readonly #stopProcessReports: (() => void) | undefined
  #startProblem: HaproxyProblem | undefined
  #unusedWarning: string | undefined

  constructor(parts: BalancerParts) {
    this.#parts = parts
    this.#passes = new PassLoop(parts)
    this.#filter = new ServerFilter(parts.log)
    parts.reconciler.wake = () => this.wake()
    this.#startProblem = parts.startProblem
    this.#stopProcessReports = parts.haproxyProcess.onChange?.(() => this.wake())
    this.#logUnusedSettings()
  }

  /** Sets the wanted servers for the next pass. Invalid ones are refused. */
  setServers(servers: readonly WantedServer[], options: ServerListOptions = {}): void {
    const { reconciler } = this.#parts
    if (options.joinedAtMs !== undefined) reconciler.decisions.joinedAtMs ??= options.joinedAtMs
    reconciler.decisions.table.lists = options.lists ?? new Map()
    reconciler.limits.concurrencies = options.concurrencies ?? new Map()
    reconciler.decisions.deployingPools = options.deployingPools ?? new Set()
    const valid = this.#filter.valid(servers)
    this.#parts.requestQueue.setStoppedPools(stoppedPoolsOf(valid))
    reconciler.setServers(valid, options.members, options.causes)
    this.wake()
  }

  /** Judges the servers by their traffic, and adapts their connection limits. Call it with each sample. */
  addSample(sample: ConnectionSample): void {
    if (this.#parts.reconciler.sample(sample)) this.wake()
  }

  hasOutliers(): boolean {
    return this.#parts.reconciler.decisions.detections.some(({ detector }) => detector === 'outlier')
  }

  /**
   * Returns outlier detection's verdict about a server, and whether the server has answered well
   * recently.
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
   * Reports each change that Muster makes to HAProxy.
   * @returns a function that stops the reports
   */
  onReceipt(listener: (receipt: Receipt) => void): () => void {
    return this.#parts.reconciler.receiptListeners.add(listener)
  }

  /** Reports when checks begin to fail or to pass. */
  onCheck(listener: (change: CheckChange) => void): () => void {
    return this.#parts.reconciler.decisions.checkListeners.add(listener)
  }

  /**
   * Calls the listener with the pool's name whenever a request begins to wait in the `RequestQueue`.
   * Large uploads are not reported, because they wait inside HAProxy.
   */
  onWait(listener: (pool: string) => void): () => void {
    return this.#parts.requestQueue.waitListeners.add(listener)
  }

  /** Lets requests wait longer than `hold.time`, because a server of these pools is starting. Call it each second. */
  setStartingPools(pools: readonly string[]): void {
    const { requestQueue, control } = this.#parts
    requestQueue.setStartingPools(new Set(pools))
    control.markPools('starting', pools).catch(() => undefined) // the next call tries again
  }

  /** Reports when outlier detection finds a fault, and when the fault is over. */
  onDetection(listener: (change: DetectionChange) => void): () => void {
    return this.#parts.reconciler.decisions.detectionListeners.add(listener)
  }

  /**
   * Shows what this configuration would change, how, and whether HAProxy would refuse it. Reads
   * the template again, and the files that it names. Changes nothing.
   * @param config default: the active one
   * @throws BalancerConfigError, TemplateError, RuntimeSocketError
   */
  async plan(config?: BalancerConfig): Promise<Preview> {
    const compiled = await this.#compile(config)
    const preview = await this.#passes.betweenPasses(() =>
      this.#parts.reconciler.preview(compiled, this.#passes.isHaproxyDown).catch(throwClearly),
    )
    const warnings = [preview.warning, unusedWarningOf(compiled)].filter(text => text !== undefined)
    return { ...preview, warning: warnings.length === 0 ? undefined : warnings.join('; ') }
  }

  /**
   * Activates a configuration. Reads the template again, and the files that it names.
   * If the configuration is refused, nothing changes.
   * @param config default: the active one. `haproxy`, `configPath` and `runDir` change only
   * when the agent restarts
   * @returns undefined if there was nothing to change
   * @throws BalancerConfigError, TemplateError, ConfigRefusedError, BindError,
   * ReloadFailedError, PlanStaleError, RuntimeSocketError
   */
  async apply(config: BalancerConfig | undefined, order: Order): Promise<Receipt | undefined> {
    const compiled = await this.#compile(config)
    const { clock, reconciler } = this.#parts
    // Wait before this job begins, because it blocks all other updates of HAProxy.
    await sleep(clock, reconciler.reloadWaitMs(), this.#passes.signal)
    const receipt = await this.#passes.betweenPasses(() => this.#changeConfig(compiled, order))
    this.#startProblem = undefined
    this.#logUnusedSettings()
    this.wake()
    return receipt
  }

  /**
   * Reloads HAProxy with the active configuration. Does not read the template again.
   * @throws ConfigRefusedError, BindError, ReloadFailedError, RuntimeSocketError
   */
  async reload(author: Author): Promise<void> {
    const { clock, reconciler } = this.#parts
    await sleep(clock, reconciler.reloadWaitMs(), this.#passes.signal)
    await this.#passes.betweenPasses(() =>
      this.#changeConfig(reconciler.layout, { ...author, reload: true }),
    )
    this.wake()
  }

  /**
   * Changes the configuration. Meanwhile, requests for old and new pools can wait in the request queue.
   */
  async #changeConfig(compiled: CompiledConfig, order: Order): Promise<Receipt | undefined> {
    const { requestQueue, reconciler } = this.#parts
    const newPools = queuedPools(compiled.config)
    const newPaths = new Set(newPools.map(({ path }) => path))
    const removedPools = queuedPools(reconciler.layout.config).filter(({ path }) => !newPaths.has(path))
    await requestQueue.setPools([...removedPools, ...newPools])
    try {
      return await reconciler
        .change(compiled, order, this.#passes.isHaproxyDown, this.#passes.signal)
        .catch(throwClearly)
    } finally {
      await requestQueue.setPools(queuedPools(reconciler.layout.config))
    }
  }

  /** Logs the warning only if it has changed, because every change of container labels applies the configuration again. */
  #logUnusedSettings(): void {
    const warning = unusedWarningOf(this.#parts.reconciler.layout)
    if (warning !== undefined && warning !== this.#unusedWarning) this.#parts.log.warn({}, warning)
    this.#unusedWarning = warning
  }

  async #compile(newConfig: BalancerConfig | undefined): Promise<CompiledConfig> {
    const current = this.#parts.reconciler.layout.config
    const { configPath, runDir, workerUser, hasIpv6 } = current
    const config =
      newConfig === undefined ? current : { ...newConfig, configPath, runDir, workerUser, hasIpv6 }
    assertRunDir(config)
    return { config, render: await loadTemplate(config) }
  }

  /**
   * Gives HAProxy new content for certificates or maps, by their paths. Works even if the disk is full, or
   * if HAProxy would refuse a reload because of another file.
   * @returns false if the change needs a reload. Then nothing has changed
   * @throws RuntimeSocketError, UnknownReplyError
   */
  setFiles(texts: ReadonlyMap<string, string>, author: Author): Promise<boolean> {
    return this.#passes.betweenPasses(() => this.#parts.reconciler.setFiles(texts, author))
  }

  /**
   * Gives HAProxy exactly these ordered certificates. Works even if the disk is full, or if HAProxy would
   * refuse a reload because of another file. Passes run between the steps.
   * @returns false if the change needs a reload
   * @throws RuntimeSocketError, UnknownReplyError
   */
  async setCertificates(texts: AcmeTexts, author: Author): Promise<boolean> {
    const { reconciler } = this.#parts
    while (true) {
      const step = await this.#passes.betweenPasses(() => reconciler.setSomeCertificates(texts, author))
      if (step !== 'partly') return step === 'done'
    }
  }

  /**
   * Answers the visitors of these pools, and of no other, with a page. Needs no reload.
   * @throws RuntimeSocketError, UnknownReplyError, the system's error
   */
  async setMaintenance(pages: MaintenancePages, author: Author): Promise<void> {
    const { config } = this.#parts.reconciler.layout
    const [path, text] = [maintenancePath(config), maintenanceMap(pages, config)]
    await writeIfChanged(path, text)
    if (!(await this.setFiles(new Map([[path, text]]), author))) await this.reload(author)
  }

  /** Returns the pools that can be put into maintenance. */
  httpPools(): string[] {
    const pools = Object.entries(this.#parts.reconciler.layout.config.pools)
    return pools.flatMap(([name, { mode }]) => (mode === 'http' && name !== NO_SITE_POOL ? name : []))
  }

  /** False if the pool is unknown, or a user's template lacks its lines for maintenance. */
  hasProtectionLines(pool: string): boolean {
    return hasProtectionLines(this.#parts.control.loaded, pool)
  }

  /** Lets a server that failed too often take traffic again. @param endpoint `ip:port` */
  endEjection(pool: string, endpoint: string): void {
    const { clock, reconciler } = this.#parts
    const { table } = reconciler.decisions
    const key = table.get(pool, endpoint)?.key
    if (key === undefined || table.outlierDetection.ejectedUntilMs(key, clock.nowMs()) === undefined)
      return
    table.outlierDetection.forget(key)
    this.wake()
  }

  /** Lets a failed member's server return if it passes a probe, after the next `setServers`. @param endpoint `ip:port` */
  readmit(pool: string, endpoint: string): void {
    this.#parts.reconciler.decisions.table.readmit(pool, endpoint)
  }

  /** Asks for a pass. */
  wake(): void {
    this.#passes.wake()
  }

  /** Resolves when no pass is running or requested, even if the last one has failed. */
  whenIdle(): Promise<void> {
    return this.#passes.whenIdle()
  }

  /** Adds the member's name after each slot in a line of HAProxy's log: `web/slot1 (web-1)`. */
  addMemberNames(line: string): string {
    return line.replaceAll(/[\w.-]{1,55}\/slot\d{1,5}\b/g, server => {
      const member = this.#parts.reconciler.layout.memberInSlot(server)
      return member === undefined ? server : `${server} (${member})`
    })
  }

  /** Tells whether HAProxy writes an access log that `readAccessLine` can read. */
  writesAccessLog(): boolean {
    const { loaded } = this.#parts.control
    const hasFormat = loaded.some(({ lines }) => lines.some(line => line.includes(BASIC_LOG_FORMAT)))
    return hasFormat && logsToStdout(loaded)
  }

  /**
   * Sends a GET through HAProxy to one server.
   * @returns undefined if HAProxy's file has no way for such requests to that pool
   * @throws the system's error if HAProxy does not answer
   */
  async sendOwnRequest(request: OwnRequest): Promise<OwnResponse | undefined> {
    const { control, reconciler } = this.#parts
    if (!serverLines(control.loaded).has(`${OWN_REQUESTS}/${request.pool}`)) return undefined
    return await sendOwnRequest(socketPaths(reconciler.layout.config).ownRequests, request)
  }

  /** Tells whether HAProxy has stick tables that `linkTables` can share with other balancers. */
  hasSharedTables(): boolean {
    return hasSharedTables(this.#parts.control.loaded)
  }

  /** Reads a line of the access log. @returns undefined for other lines */
  readAccessLine(line: string): AccessRecord | undefined {
    return accessRecordOf(line, this.#parts.reconciler)
  }

  /** Returns the certificates that HAProxy has loaded. Undefined just after the start. */
  certificates(): AttachedFiles['certificates'] {
    return this.#parts.reconciler.files.certificates
  }

  /**
   * Returns the name under which a backend's requests are counted. Undefined if they are not counted.
   */
  poolOfBackend(backend: string): string | undefined {
    const { control, reconciler } = this.#parts
    return poolOfBackend(backend, reconciler.layout, control.loaded)
  }

  /**
   * Returns the `ip:port`s that members announce for this `backend/server`. They differ from HAProxy's
   * address if the template has changed or omitted the port. Otherwise returns undefined.
   */
  endpointsOf(server: string): readonly string[] | undefined {
    return this.#parts.reconciler.decisions.endpointsOf(server)
  }

  /** @param server such as `web/slot1` */
  isFreeSlot(server: string): boolean {
    return this.#parts.reconciler.layout.isFreeSlot(server)
  }

  /** Returns a function that tells whether HAProxy itself listens at an address. */
  frontendTest(): (address: Address) => boolean {
    const { control, reconciler } = this.#parts
    return frontendTest(control.loaded, reconciler.layout.config.node.ip)
  }

  /** Reads the counters of all backends. A reload does not reset them. @throws RuntimeSocketError */
  counters(): Promise<BackendTotals[]> {
    const { totals, oldWorkers } = this.#parts.control
    return totals.read(oldWorkers.map(({ pid }) => pid))
  }

  /** Counts the connections that were refused because HAProxy was nearly full, up to the last call of `counters`. */
  countRefused(): number {
    return this.#parts.control.totals.refused
  }

  /** Returns HAProxy's limit of open files, if that allows fewer connections than `max_connections`. */
  fileLimit(): FileLimit | undefined {
    return this.#parts.reconciler.layout.fileLimit()
  }

  /**
   * Counts for each pool the requests that wait for a server `now`, and the requests that have `ever`
   * waited. A pool without any is left out.
   */
  countWaiting(): Map<string, { readonly now: number; readonly ever: number }> {
    return this.#parts.requestQueue.countsByPool()
  }

  /** @param onlyPool leaves out the other pools */
  status(onlyPool?: string): BalancerStatus {
    const { control, reconciler, haproxyProcess } = this.#parts
    const { lastFailure } = this.#passes
    const passProblem = lastFailure === undefined ? undefined : problemOf(lastFailure)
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
      pools: poolStatuses(this.#parts, onlyPool),
      reloads: reconciler.reloadCount,
      runtimeCommands: reconciler.commandCount,
      refused: this.#filter.refusedCount,
      problem: reconciler.problem ?? this.#startProblem ?? passProblem,
      // The search reads the whole file, and few callers need it.
      get missingSettings() {
        const { config, render } = reconciler.layout
        const missing = missingSettings(control.loaded, config, server => hasMember(server, parts))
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

function unusedWarningOf({ render: { unusedSettings = [] } }: CompiledConfig): string | undefined {
  return unusedSettings.length === 0 ? undefined : unusedSettingsText(unusedSettings)
}

/** Finds the pools in which an operator has drained all servers. */
function stoppedPoolsOf(servers: readonly WantedServer[]): Set<string> {
  const pools = new Set(servers.map(({ pool }) => pool))
  for (const { pool, drain } of servers)
    if (drain === undefined || drain.code === 'list-drains') pools.delete(pool)
  return pools
}

/** Throws the error again, with a clearer message if HAProxy does not run. */
function throwClearly(failure: unknown): never {
  if (!isNotRunning(failure)) throw failure
  throw new RuntimeSocketError('HAProxy is still starting; try again in a moment', {
    cause: failure,
  })
}

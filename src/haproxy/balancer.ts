import {
  type Address,
  backoffMs,
  type Clock,
  formatAddress,
  JobQueue,
  type Log,
  messageOf,
  sleep,
  type Timer,
} from '../base/index.ts'
import {
  assertRunDir,
  type BalancerConfig,
  DASHBOARD_BACKEND,
  STREAMS_TABLE,
  VISITORS_TABLE,
} from './config/config.ts'
import type { AttachedFiles } from './apply/attached-files.ts'
import type { DriftReport } from './apply/drift.ts'
import { type RequestQueue, queuedPools } from './drivers/request-queue.ts'
import type { OldWorker } from './drivers/haproxy-process.ts'
import type { HaproxyControl } from './drivers/haproxy-control.ts'
import { type HaproxyProblem, problemOf, RuntimeSocketError } from './config/errors.ts'
import { type AccessLine, BASIC_LOG_FORMAT, parseAccessLine } from './file/access-log.ts'
import { BUILT_IN_TEMPLATES } from './file/built-in-templates.ts'
import { backendOf, bindAddresses, serverLines } from './file/config-structure.ts'
import { hasSharedTables } from './file/peers.ts'
import {
  expectedAnswer,
  isStatisticsPage,
  logsToStdout,
  missingSettings,
  type MissingSetting,
  usesDoor,
} from './file/retries.ts'
import {
  type GuardChange,
  type GuardReport,
  type Liveness,
  type MemberStates,
  NO_SITE_POOL,
  type Outlier,
  type PoolLists,
  poolOf,
  type Reason,
  refusalOf,
  type Server,
  serverKey,
  type Source,
  type WantedServer,
} from '../pool/index.ts'
import { FileRepair, isNotRunning } from './apply/file-repair.ts'
import type { TrafficSample } from './apply/connection-limits.ts'
import type { CheckChange } from './apply/decisions.ts'
import type { Order, Preview, Reconciler } from './apply/reconciler.ts'
import type { Author, Cause, Receipt } from './apply/receipts.ts'
import type { BackendTotals } from './drivers/running-totals.ts'
import { readTemplate } from './drivers/files.ts'
import type { HaproxyProcess } from './drivers/supervised-process.ts'
import type { CompiledConfig } from './plan/layout.ts'
import { compileTemplate, type Render, requireBindLine } from './file/template.ts'

export interface ServerStatus {
  readonly name: string
  readonly ip: string
  readonly port: number
  readonly weight: number
  /** It gets requests only while no other server is up. */
  readonly isBackup?: boolean | undefined
  readonly slot: string | undefined
  /** `entering`: no probe has succeeded yet. `down`: should take traffic, but does not. */
  readonly state: 'ready' | 'down' | 'entering' | 'drain' | 'maint'
  readonly reason: Reason
  /** How often checks have taken the server out of traffic since it came. */
  readonly downs: number
  /** `unclaimed`: HAProxy has the server, but its member is unknown. */
  readonly liveness: Liveness | 'unclaimed'
  readonly source?: Source | undefined
}

interface StaticServerStatus extends Pick<ServerStatus, 'name' | 'state'> {
  /** `ip:port`, or only the IP address if the server's line has no port. */
  readonly address: string
}

export interface BalancerStatus {
  readonly haproxy: {
    readonly version: string
    readonly workerPid: number | undefined
    readonly state: string
    /** HAProxy was already running when this agent started. */
    readonly adopted: boolean
    /** Workers from before a reload that still have connections. */
    readonly oldWorkers: readonly OldWorker[]
  }
  readonly pools: readonly {
    readonly name: string
    readonly servers: readonly ServerStatus[]
    /** Servers that a user's template lists itself, without members. */
    readonly staticServers: readonly StaticServerStatus[]
    /** True if the template has all of them `disabled`. */
    readonly isDisabled?: boolean | undefined
    /** Retries since this agent's start or HAProxy's last reload. */
    readonly retries: number
    /** Number of requests that wait for a server. */
    readonly waiting: number
    /** How long a request may wait for a server (`hold.time`), ms. 0: requests do not wait. */
    readonly holdMs: number
    /** True while requests wait longer than that, because the first server is starting. */
    readonly isStarting?: boolean
    /** The answer that the pool's `tcp-check` expects. */
    readonly expects: string | undefined
  }[]
  readonly reloads: number
  readonly runtimeCommands: number
  /** Number of invalid endpoints that were refused since the start. */
  readonly refused: number
  /** The current problem, for example why HAProxy does not run. */
  readonly problem: HaproxyProblem | undefined
  /** Settings that HAProxy's file lacks. They prevent lost requests when a server crashes. */
  readonly missingSettings: readonly MissingSetting[]
  /** A user's template has no `log stdout` line, so the access log stays empty. */
  readonly lacksAccessLog: boolean
  /** Guards that act now, for example against a flapping server. */
  readonly guards: readonly GuardReport[]
  /** Changes that somebody else has made in HAProxy. The newest is last. */
  readonly drifts: readonly DriftReport[]
}

/** A request in the access log. */
export interface AccessRecord extends Omit<AccessLine, 'backend' | 'address' | 'server'> {
  readonly pool: string
  /** The name of the server's member, or its address if the member is not known any more. */
  readonly server: string | undefined
  /** The server's `ip:port`. */
  readonly address?: string | undefined
  /** True for a repeatable request that has lost its last attempt, too. It may crash servers. */
  readonly isSuspect: boolean
  /** True for an upload that got a 504. HAProxy 2.6 cannot tell whether its client or its server was silent. */
  readonly isStalledUpload: boolean
}

const WATCH_ENDINGS: Readonly<Record<number, string>> = { 502: 'SH', 504: 'sH' }

interface ServerListOptions {
  /** When this node first joined the cluster, ms of the clock. */
  readonly joinedAtMs?: number | undefined
  /** All known members by name. Their state says why a server is no longer announced. */
  readonly members?: MemberStates
  /** The pools that take servers from lists. */
  readonly lists?: ReadonlyMap<string, PoolLists>
  /** Maps a pool to the requests that a replica of its service works on at once. */
  readonly concurrencies?: ReadonlyMap<string, number>
  /** Why the list may have changed, for the receipt. */
  readonly causes?: readonly Cause[]
}

export interface BalancerDeps {
  readonly clock: Clock
  readonly log: Log
  readonly haproxyProcess: HaproxyProcess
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
  readonly version: string
  readonly wasHaproxyRunning: boolean
}

const PASS_AT_LEAST_EVERY_MS = 1_000
const RETRY_BACKOFF = { minMs: 20, maxMs: 500 }
/**
 * After this many failed passes, Muster considers HAProxy down. A restart (0.6 s) causes fewer.
 */
const FAILURES_UNTIL_DOWN = 5
const SERVERS_MAX = 20_000
/** Maximum number of refused endpoints that are logged. */
const WARNINGS_MAX = 1_000

type PoolInFile = Pick<BalancerStatus['pools'][number], 'holdMs' | 'expects'>

/**
 * Applies the wanted servers and configuration to HAProxy, one pass at a time. If `wake` is
 * called during a pass, one more pass follows. A failed pass is repeated with backoff.
 */
export class Balancer implements AsyncDisposable {
  readonly #parts: BalancerParts
  readonly #abort = new AbortController()
  /** Names of members whose refused endpoint has been logged. */
  readonly #warned = new Set<string>()
  readonly #stopProcessReports: (() => void) | undefined
  readonly #fileRepair: FileRepair
  /** Passes and changes of the configuration never overlap. */
  readonly #jobs = new JobQueue()
  #passLoop: Promise<void> | undefined
  #isPassRequested = false
  #timer: Timer | undefined
  /** Number of failed passes in a row. */
  #failureCount = 0
  #lastFailure: unknown
  /** HAProxy has been down for longer than a restart takes. Its file may be broken. */
  #isHaproxyDown = false
  #refusedCount = 0
  #startProblem: HaproxyProblem | undefined
  #inFile:
    | {
        readonly loaded: object
        readonly config: BalancerConfig
        readonly pools: Map<string, PoolInFile>
      }
    | undefined

  constructor(parts: BalancerParts) {
    this.#parts = parts
    parts.reconciler.wake = () => this.wake()
    this.#fileRepair = new FileRepair(parts.control, parts.clock, parts.log)
    this.#startProblem = parts.startProblem
    this.#stopProcessReports = parts.haproxyProcess.onChange?.(() => this.wake())
  }

  /** Sets the wanted servers for the next pass. Invalid ones are refused. */
  setServers(servers: readonly WantedServer[], options: ServerListOptions = {}): void {
    const { reconciler } = this.#parts
    if (options.joinedAtMs !== undefined) reconciler.decisions.joinedAtMs ??= options.joinedAtMs
    reconciler.decisions.table.lists = options.lists ?? new Map()
    reconciler.limits.concurrencies = options.concurrencies ?? new Map()
    const valid = servers.slice(0, SERVERS_MAX).filter(server => this.#acceptServer(server))
    this.#parts.requestQueue.setStoppedPools(stoppedPoolsOf(valid))
    reconciler.setServers(valid, options.members, options.causes)
    this.wake()
  }

  /** Judges the servers by their traffic, and adapts their connection limits. Call it with each sample. */
  addSample(sample: TrafficSample): void {
    if (this.#parts.reconciler.sample(sample)) this.wake()
  }

  hasOutliers(): boolean {
    return this.#parts.reconciler.decisions.guards.some(({ guard }) => guard === 'outlier')
  }

  /** Tells what outlier detection knows about a server. @param endpoint `ip:port` */
  outlierStatus(
    pool: string,
    endpoint: string,
  ): { verdict: Outlier | undefined; isAnswering: boolean } {
    const { reconciler, clock } = this.#parts
    const outliers = reconciler.decisions.table.guards.outliersOf(pool)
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

  /** Reports the pool of each request that begins to wait for a server. Large uploads wait elsewhere. */
  onWait(listener: (pool: string) => void): () => void {
    return this.#parts.requestQueue.waitListeners.add(listener)
  }

  /** Lets requests wait longer than `hold.time`, because a server of these pools is starting. Call it each second. */
  setStartingPools(pools: readonly string[]): void {
    const { requestQueue, control } = this.#parts
    requestQueue.setStartingPools(new Set(pools))
    control.markPools('starting', pools).catch(() => undefined) // the next call tries again
  }

  /** Reports when a guard begins or stops acting. */
  onGuard(listener: (change: GuardChange) => void): () => void {
    return this.#parts.reconciler.decisions.guardListeners.add(listener)
  }

  /**
   * Shows what this configuration would change, how, and whether HAProxy would refuse it. Reads
   * the template again, and the files that it names. Changes nothing.
   * @param config default: the one in force
   * @throws BalancerConfigError, TemplateError, RuntimeSocketError
   */
  async plan(config?: BalancerConfig): Promise<Preview> {
    const compiled = await this.#compile(config)
    return this.#jobs.run(() =>
      this.#parts.reconciler.preview(compiled, this.#isHaproxyDown).catch(throwClearly),
    )
  }

  /**
   * Puts a configuration in force. Reads the template again, and the files that it names.
   * If the configuration is refused, nothing changes.
   * @param config default: the one in force. `haproxy`, `configPath` and `runDir` change only
   * when the agent restarts
   * @returns undefined if there was nothing to change
   * @throws BalancerConfigError, TemplateError, ConfigRefusedError, BindError,
   * ReloadFailedError, PlanStaleError, RuntimeSocketError
   */
  async apply(config: BalancerConfig | undefined, order: Order): Promise<Receipt | undefined> {
    const compiled = await this.#compile(config)
    const { clock, reconciler } = this.#parts
    // Wait before this job begins, because it blocks all other updates of HAProxy.
    await sleep(clock, reconciler.reloadWaitMs(), this.#abort.signal)
    const receipt = await this.#jobs.run(() => this.#changeConfig(compiled, order))
    this.#startProblem = undefined
    this.wake()
    return receipt
  }

  /**
   * Reloads HAProxy with the configuration in force. Does not read the template again.
   * @throws ConfigRefusedError, BindError, ReloadFailedError, RuntimeSocketError
   */
  async reload(author: Author): Promise<void> {
    const { clock, reconciler } = this.#parts
    await sleep(clock, reconciler.reloadWaitMs(), this.#abort.signal)
    await this.#jobs.run(() => this.#changeConfig(reconciler.layout, { ...author, reload: true }))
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
        .change(compiled, order, this.#isHaproxyDown, this.#abort.signal)
        .catch(throwClearly)
    } finally {
      await requestQueue.setPools(queuedPools(reconciler.layout.config))
    }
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
    return this.#jobs.run(() => this.#parts.reconciler.setFiles(texts, author))
  }

  /** Lets a server that failed too often take traffic again. @param endpoint `ip:port` */
  endPause(pool: string, endpoint: string): void {
    const { clock, reconciler } = this.#parts
    const { table } = reconciler.decisions
    const key = table.get(pool, endpoint)?.key
    if (key === undefined || table.guards.pauseUntilMs(key, clock.nowMs()) === undefined) return
    table.guards.forget(key)
    this.wake()
  }

  /** Lets a failed member's server take traffic again, from the next `setServers` on. @param endpoint `ip:port` */
  readmit(pool: string, endpoint: string): void {
    this.#parts.reconciler.decisions.table.readmit(pool, endpoint)
  }

  wake(): void {
    if (this.#abort.signal.aborted) return
    this.#isPassRequested = true
    this.#passLoop ??= this.#runPasses()
  }

  /** Resolves when no pass is running or requested, even if the last one has failed. */
  async whenIdle(): Promise<void> {
    while (this.#passLoop !== undefined) await this.#passLoop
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

  /** Tells whether HAProxy has stick tables that `linkTables` can share with other balancers. */
  hasSharedTables(): boolean {
    return hasSharedTables(this.#parts.control.loaded)
  }

  /** Reads a line of the access log. @returns undefined for other lines */
  readAccessLine(line: string): AccessRecord | undefined {
    const found = parseAccessLine(line)
    if (found === undefined) return undefined
    const { backend, server, address, ...request } = found
    const { decisions, layout } = this.#parts.reconciler
    const pool = poolOf(backend)
    const member =
      decisions.table.get(pool, address)?.wanted.name ??
      layout.memberInSlot(`${pool}/${server}`, address) ??
      (layout.usesSlots ? address : server)
    const hasServer = server !== '<NOSRV>' && server !== 'door'
    const isRepeated = layout.config.pools[pool]?.retries.attempts !== 0
    // `muster_watch` has answered for a server that closed the connection, or was too slow.
    const isWatched = hasServer && request.ending === 'LH'
    const ending = (isWatched ? WATCH_ENDINGS[request.status] : undefined) ?? request.ending
    const isSuspect = isWatched && ending === 'SH' && backend === pool && isRepeated
    const isStalledUpload = isWatched && ending === 'sH'
    return {
      ...request,
      ending,
      isSuspect,
      isStalledUpload,
      pool,
      server: hasServer ? member : undefined,
      address: hasServer ? address : undefined,
    }
  }

  /** Returns the certificates that HAProxy has loaded. Undefined just after the start. */
  certificates(): AttachedFiles['certificates'] {
    return this.#parts.reconciler.files.certificates
  }

  /**
   * Returns the name under which the requests of a backend count: its pool, or else its own name.
   * @returns undefined for the dashboard, for Muster's tables, for names without a site, and for a statistics page, which answers a browser's `/favicon.ico` with 503
   */
  poolOfBackend(backend: string): string | undefined {
    const { control, reconciler } = this.#parts
    const name = poolOf(backend)
    if ([NO_SITE_POOL, VISITORS_TABLE, STREAMS_TABLE].includes(name)) return undefined
    if (reconciler.layout.hasPool(name)) return name
    const pool = reconciler.layout.staticServers()?.poolOf(backend)
    if (pool !== undefined) return pool
    return backend === DASHBOARD_BACKEND || isStatisticsPage(control.loaded, backend) ? undefined : name
  }

  /** Returns the endpoints of members for a `backend/server` to which the template has given another port, or none. */
  endpointsOf(server: string): readonly string[] | undefined {
    return this.#parts.reconciler.decisions.endpointsOf(server)
  }

  /** Returns a function that tells whether HAProxy itself listens at an address. */
  frontendTest(): (address: Address) => boolean {
    const { control, reconciler } = this.#parts
    const binds = new Set(bindAddresses(control.loaded).map(bind => bind.replace(/^ipv[46]@/, '')))
    const isHere = (ip: string) => ip === reconciler.layout.config.node.ip || /^127\.|^::1$/.test(ip)
    return ({ ip, port }) =>
      binds.has(formatAddress({ ip, port })) ||
      (isHere(ip) && ['', '*', '0.0.0.0', '::', '[::]'].some(any => binds.has(`${any}:${port}`)))
  }

  /** Reads the counters of all backends. A reload does not reset them. @throws RuntimeSocketError */
  counters(): Promise<BackendTotals[]> {
    const { totals, oldWorkers } = this.#parts.control
    return totals.read(oldWorkers.map(({ pid }) => pid))
  }

  /** Counts the requests that wait for a server of each pool now, and those that have ever waited. */
  countWaiting(): Map<string, { readonly now: number; readonly ever: number }> {
    const { requestQueue, reconciler } = this.#parts
    const counts = (pool: string) => ({
      now: requestQueue.countWaiting(pool),
      ever: requestQueue.countWaited(pool),
    })
    return new Map(Object.keys(reconciler.layout.config.pools).map(pool => [pool, counts(pool)]))
  }

  status(): BalancerStatus {
    const { control, reconciler, haproxyProcess, version, requestQueue } = this.#parts
    const passProblem = this.#lastFailure === undefined ? undefined : problemOf(this.#lastFailure)
    const pools = Object.keys(reconciler.layout.config.pools).filter(name => name !== NO_SITE_POOL)
    const isUnreachable = this.#lastFailure instanceof RuntimeSocketError
    return {
      haproxy: {
        version,
        workerPid: control.workerPid,
        state: isUnreachable ? 'unreachable' : haproxyProcess.status().state,
        adopted: this.#parts.wasHaproxyRunning,
        oldWorkers: control.oldWorkers,
      },
      pools: pools.map(name => ({
        name,
        servers: this.#serverStatuses(name),
        staticServers: this.#staticServers(name),
        isDisabled: reconciler.layout.staticServers()?.areDisabled(name),
        retries: reconciler.decisions.retries.get(name) ?? 0,
        waiting: requestQueue.countWaiting(name),
        ...(requestQueue.isStarting(name) && { isStarting: true }),
        ...this.#poolInFile(name),
      })),
      reloads: reconciler.reloadCount,
      runtimeCommands: reconciler.commandCount,
      refused: this.#refusedCount,
      problem: reconciler.problem ?? this.#startProblem ?? passProblem,
      missingSettings: missingSettings(control.loaded, reconciler.layout.config, server =>
        this.#hasMember(server),
      ),
      lacksAccessLog: reconciler.layout.hasUserTemplate && !logsToStdout(control.loaded),
      drifts: reconciler.drift.reports,
      guards: reconciler.decisions.guards,
    }
  }

  async stop(options: { readonly keepHaproxy: boolean }): Promise<void> {
    this.#abort.abort()
    this.#timer?.cancel()
    this.#stopProcessReports?.()
    this.#parts.reconciler.decisions.stop()
    await this.#passLoop
    await this.#jobs.run(() => Promise.resolve()) // waits for the running job
    if (!options.keepHaproxy) {
      await this.#parts.haproxyProcess.stop()
      await this.#parts.control.removeSockets()
    }
    await this.#parts.requestQueue.stop()
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.stop({ keepHaproxy: true })
  }

  /** Returns false for an invalid server. Counts it, and logs the first one of each member. */
  #acceptServer(server: WantedServer): boolean {
    const refusal = refusalOf(server)
    if (refusal === undefined) return true
    const { name } = server
    this.#refusedCount++
    if (!this.#warned.has(name) && this.#warned.size < WARNINGS_MAX) {
      this.#warned.add(name)
      this.#parts.log.warn({ member: JSON.stringify(name.slice(0, 128)), refusal }, 'endpoint refused')
    }
    return false
  }

  async #runPasses(): Promise<void> {
    this.#timer?.cancel()
    while (this.#isPassRequested && !this.#abort.signal.aborted) {
      this.#isPassRequested = false
      await this.#runPass()
    }
    this.#passLoop = undefined
  }

  async #runPass(): Promise<void> {
    const { clock, reconciler, log } = this.#parts
    try {
      const nextPassAtMs = await this.#jobs.run(() => reconciler.run(this.#abort.signal))
      this.#failureCount = 0
      this.#lastFailure = undefined
      this.#isHaproxyDown = false
      this.#fileRepair.reset()
      this.#wakeIn(Math.min(PASS_AT_LEAST_EVERY_MS, nextPassAtMs - clock.nowMs()))
    } catch (failure) {
      if (this.#abort.signal.aborted) return
      if (this.#failureCount === 0)
        log.warn({ error: messageOf(failure) }, 'updating HAProxy failed; Muster tries again')
      this.#isHaproxyDown = isNotRunning(failure) && this.#failureCount >= FAILURES_UNTIL_DOWN
      this.#lastFailure = await this.#repair(failure).catch((repairFailure: unknown) => repairFailure)
      this.#isPassRequested = false // the timer starts the next attempt
      this.#wakeIn(backoffMs(RETRY_BACKOFF, this.#failureCount))
      this.#failureCount++
    }
  }

  /** Replaces HAProxy's deleted master socket or broken file. @returns the failure to report */
  async #repair(failure: unknown): Promise<unknown> {
    const { control, haproxyProcess, log, reconciler } = this.#parts
    if (!(failure instanceof RuntimeSocketError)) return failure
    const pid = await control.recreateMasterSocket()
    if (pid !== undefined)
      log.warn({ pid }, "HAProxy's master socket was deleted; HAProxy is reloaded to make it again")
    if (!isNotRunning(failure)) return failure
    const renderFile = () => reconciler.renderFile()
    const refusal = await this.#jobs.run(() => this.#fileRepair.repair(this.#isHaproxyDown, renderFile))
    if (refusal === undefined && !this.#isHaproxyDown) return failure // HAProxy may just be restarting
    const reason = refusal ?? haproxyProcess.status().reason ?? 'it is being started'
    const message = `HAProxy does not run, nothing is served: ${reason}`
    return new RuntimeSocketError(message, { cause: failure })
  }

  #wakeIn(delayMs: number): void {
    this.#timer?.cancel()
    if (!this.#abort.signal.aborted)
      this.#timer = this.#parts.clock.after(Math.max(1, delayMs), () => this.wake())
  }

  /** Each pool takes a search of the whole file, and `status` is called several times a second. So the result is kept. */
  #poolInFile(pool: string): PoolInFile {
    const { loaded } = this.#parts.control
    const { config } = this.#parts.reconciler.layout
    if (this.#inFile?.loaded !== loaded || this.#inFile.config !== config)
      this.#inFile = { loaded, config, pools: new Map() }
    const known = this.#inFile.pools.get(pool)
    if (known !== undefined) return known
    const queued = queuedPools(config).find(({ name }) => name === pool)
    const holdMs = queued !== undefined && usesDoor(loaded, queued.path) ? queued.waitMsMax : 0
    const found = { holdMs, expects: expectedAnswer(loaded, pool) }
    this.#inFile.pools.set(pool, found)
    return found
  }

  #serverStatuses(pool: string): ServerStatus[] {
    const { decisions, layout } = this.#parts.reconciler
    const servers = decisions.table.all().filter(({ wanted }) => wanted.pool === pool)
    return servers.map(server => {
      const { name, ip, port, weight, isBackup, source } = server.wanted
      const { targetState, reason: decided } = server.decision
      const isPlain = ['announced', 'alive', 'listed'].includes(decided.code)
      const reason: Reason =
        isPlain && decisions.backupKeys.has(server.key) ? { code: 'backup-line' } : decided
      const isDown = targetState === 'ready' && server.observed?.isUp !== true
      const problem = reason.code === 'unproven' ? decisions.probeProblemOf(server.key) : undefined
      const withProblem = problem === undefined ? reason : { ...reason, problem }
      return {
        name,
        ip,
        port,
        weight,
        isBackup: isBackup || decisions.backupKeys.has(server.key) || undefined,
        slot: layout.slotOf(server),
        state: isDown ? 'down' : targetState,
        reason: isDown ? { ...withProblem, also: downReasonOf(server) } : withProblem,
        downs: server.downs,
        liveness: server.liveness,
        source,
      }
    })
  }

  #staticServers(pool: string): StaticServerStatus[] {
    const { control, reconciler } = this.#parts
    return (reconciler.layout.staticServers()?.of(pool) ?? []).flatMap(({ key, name }) => {
      const live = reconciler.observedServer(key)
      if (live === undefined || this.#hasMember(key, pool)) return []
      const { ip, port, admin, isUp } = live
      const line = serverLines(control.loaded).get(key)
      if (line === undefined && admin === 'maint') return [] // a free place of a `server-template`
      const hasPort = port > 0 && line?.ipWithoutPort === undefined
      const address = hasPort ? formatAddress(live) : ip
      return [{ name, address, state: admin === 'ready' && !isUp ? 'down' : admin }]
    })
  }

  /** @param server such as `web/app-1` */
  #hasMember(server: string, pool = this.poolOfBackend(backendOf(server)) ?? ''): boolean {
    const { reconciler } = this.#parts
    const live = reconciler.observedServer(server)
    if (live === undefined) return false
    const [endpoint = formatAddress(live)] = this.endpointsOf(server) ?? []
    return reconciler.decisions.table.get(pool, endpoint) !== undefined
  }
}

/** @throws TemplateError */
export async function loadTemplate(config: BalancerConfig): Promise<Render> {
  const { template } = config
  if (typeof template === 'string')
    return compileTemplate(BUILT_IN_TEMPLATES[template], template, config)
  const source = template.source ?? (await readTemplate(template.path))
  return requireBindLine(await compileTemplate(source, template.path, config), template.path)
}

/** Finds the pools whose servers an operator has all drained. */
function stoppedPoolsOf(servers: readonly WantedServer[]): Set<string> {
  const pools = new Set(servers.map(({ pool }) => pool))
  for (const { pool, drain } of servers)
    if (drain === undefined || drain.code === 'list-drains') pools.delete(pool)
  return pools
}

/** Throws the error again, with a clearer message if HAProxy does not run. */
function throwClearly(failure: unknown): never {
  if (!isNotRunning(failure)) throw failure
  throw new RuntimeSocketError('HAProxy is just being started; try again in a moment', {
    cause: failure,
  })
}

function downReasonOf({ observed }: Server) {
  if (observed === undefined) return { code: 'not-placed' } as const
  return { code: observed.admin === 'maint' ? 'maintenance' : 'checks-fail' } as const
}

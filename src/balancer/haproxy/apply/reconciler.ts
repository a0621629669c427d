import { backoffMs, Listeners, messageOf, sleep } from '../../../base/tools/index.ts'
import {
  type ServerDecisions,
  type MemberStates,
  type ObservedServer,
  poolOf,
  toTemplateServer,
  type WantedServer,
} from '../../pool/index.ts'
import {
  ConfigRefusedError,
  PlanStaleError,
  type HaproxyProblem,
  toHaproxyProblem,
  ReloadFailedError,
  RuntimeSocketError,
  UnknownReplyError,
} from '../config/errors.ts'
import type { HaproxyControl } from '../drivers/haproxy-control.ts'
import { affinityCommands } from '../file/affinity.ts'
import { sectionName, type ConfigStructure } from '../file/config-structure.ts'
import { listStructuralDifferences } from '../file/structural-differences.ts'
import {
  type HaproxyChange,
  listPlannedCommands,
  buildMarkDownAgainCommands,
  computeChangeId,
  isHaproxyStateUnchanged,
  formatPlannedCommands,
  type Observation,
  planChange,
  planSlotUpdates,
  planWithoutReload,
} from '../plan/change.ts'
import type { CompiledConfig, ServerLayout } from '../plan/layout.ts'
import type { ReloadPlan } from '../plan/plan.ts'
import { type RuntimeCommand, formatCommand } from '../runtime/commands.ts'
import type { PreviousAgentState } from './adoption.ts'
import { AttachedFiles } from './attached-files.ts'
import {
  ConnectionLimits,
  commandsToKeepBusyServersUp,
  type ConnectionSample,
} from './connection-limits.ts'
import { type DecisionDeps, Decisions } from './decisions.ts'
import { Drift } from './drift.ts'
import { FloodWatch } from './floods.ts'
import { ShareRenewer } from './share-renewer.ts'
import { OrderedCertificates } from './ordered-certificates.ts'
import {
  type ChangeAuthor,
  type PassCause,
  listServerChanges,
  type Receipt,
  ReceiptLog,
} from './receipts.ts'

interface ReconcilerDeps extends DecisionDeps {
  readonly control: HaproxyControl
}

/** A request to activate a new configuration. */
export interface ActivationRequest extends ChangeAuthor {
  /**
   * The `id` of the `ChangePreview` that the operator approved. If the actual change has a different ID, it
   * is refused.
   */
  readonly expected?: string | undefined
  /** Reload HAProxy even if nothing changed. */
  readonly reload?: boolean | undefined
}

/** The changes that a configuration would make. */
export interface ChangePreview {
  /** Identifies the change: 12 hexadecimal digits. */
  readonly id: string
  readonly method: 'nothing' | Receipt['method']
  readonly reasons: readonly string[]
  /** Commands for HAProxy's runtime socket, in order. */
  readonly commands: readonly string[]
  /** The current contents of HAProxy's configuration file. */
  readonly before: string
  readonly after: string
  /** HAProxy's error message, if it would reject the new file. */
  readonly refusal?: string | undefined
  /** A warning about a mistake in the new file, although HAProxy would accept the file. */
  readonly warning?: string | undefined
}

/** The contents of the `AcmeFiles`. `pems` maps each certificate's path to its PEM text. */
export interface AcmeTexts {
  readonly accountMap: string
  readonly pems: ReadonlyMap<string, string>
}

interface Job {
  readonly change: HaproxyChange
  readonly observed: Observation
  readonly author: ChangeAuthor
  readonly signal: AbortSignal
}

/** Returned as the time of the next pass when no pass is needed until an event occurs. */
const NEVER = Number.POSITIVE_INFINITY
/**
 * After a pass sends commands, a follow-up pass checks their effect after this delay. The delay doubles
 * each time the follow-up pass has to send more commands.
 */
const FOLLOW_UP = { minMs: 50, maxMs: Infinity }
/**
 * On a load balancer with at least `poolsMin` pools, full passes are at least `pauseMs` apart
 * (docs/decisions/0079).
 */
const FULL_PASS = { pauseMs: 900, poolsMin: 4 }
/**
 * The pause between two passes that find nothing to do. Each reads all of HAProxy's servers and slots, so
 * the pause grows with their number (docs/decisions/0079).
 */
const IDLE_PAUSE = { minMs: 1_000, maxMs: 10_000, msPerServer: 0.75 }
const RELOAD_SPACING_MS = 1_000
/** Muster reloads HAProxy after an `UnknownReplyError`, but at most once per this interval. */
const UNKNOWN_REPLY_SPACING_MS = 60_000
const REPLACED_CODE: Readonly<Record<'binary' | 'library', PassCause>> = {
  binary: { what: 'a different HAProxy binary was installed' },
  library: { what: 'a library that HAProxy uses was replaced' },
}
const EXPIRY: ChangeAuthor = { actor: 'muster', causes: [{ what: 'a certificate file expired' }] }
const NOT_RUNNING = 'HAProxy is not running; it will start with this file'
const OLD_FILE_AT_RESTART =
  '. HAProxy is running with the current configuration, but a restart would load the old file'
const OWN_SERVERS_UNKNOWN: HaproxyProblem = {
  code: 'BALANCER_BLIND',
  message:
    "Muster won't change HAProxy until this agent has joined the cluster, because it cannot yet determine which of HAProxy's servers it manages",
}
const NO_PLACE_FOR_MEMBERS: HaproxyProblem = {
  code: 'BALANCER_NO_PLACE',
  message:
    "the template has nowhere to list the cluster's members: a backend needs " +
    '{{#each addresses}} server {{host}} {{ip}}:{{port}} check {{/each}}',
}

/** Applies the decisions about servers to HAProxy. Each call of `run` is one pass. */
export class Reconciler {
  /** Requests a pass. The `Balancer` assigns this callback. */
  wake: () => void = () => undefined
  readonly decisions: Decisions
  readonly limits = new ConnectionLimits()
  readonly drift: Drift
  readonly files: AttachedFiles
  readonly receiptListeners: Listeners<Receipt>
  /** The active configuration, including where each server appears in it. */
  layout: ServerLayout
  problem: HaproxyProblem | undefined
  reloadCount = 0
  commandCount = 0
  readonly #deps: ReconcilerDeps
  readonly #receipts: ReceiptLog
  readonly #certificates: OrderedCertificates
  readonly #floods: FloodWatch
  readonly #shareRenewer: ShareRenewer
  #lastObserved: Observation | undefined
  /** The observation that the last traffic sample was combined with. */
  #sampledObservation: Observation | undefined
  /** The servers that Muster itself may have changed since `#lastObserved`. */
  #commanded = new Set<string>()
  /**
   * True if all decisions have been applied to HAProxy. The next pass then only observes, unless
   * something changed.
   */
  #isAllApplied = false
  /**
   * The last change that Muster completed. It is used to detect changes that someone else made
   * afterwards.
   */
  #lastCompleted: Pick<HaproxyChange, 'text' | 'servers'> | undefined
  /** The configuration that HAProxy rejected, and when to retry it. */
  #refused: { readonly config: ConfigStructure; readonly retryAtMs: number } | undefined
  /** Set if the last pass found that HAProxy runs a binary or a library that has been replaced. */
  #replacedCode: PassCause | undefined
  /** Until this time on the monotonic clock, passes only cover the pools that changed. */
  #nextFullPassMs = Number.NEGATIVE_INFINITY
  /**
   * True if a partial pass sent runtime commands whose changes aren't in HAProxy's configuration file
   * yet.
   */
  #isFileBehind = false
  #followUps = 0
  #lastReloadMs = Number.NEGATIVE_INFINITY
  #nextReloadForUnknownReplyMs = Number.NEGATIVE_INFINITY

  constructor(layout: ServerLayout, deps: ReconcilerDeps) {
    this.#deps = deps
    this.layout = layout
    this.drift = new Drift(deps.log)
    this.files = new AttachedFiles(deps.control, deps.clock, () => this.layout.config.acme?.list)
    this.#certificates = new OrderedCertificates(deps.control)
    this.#floods = new FloodWatch(deps)
    this.#shareRenewer = new ShareRenewer(deps)
    this.receiptListeners = new Listeners('receipts', deps.log)
    this.#receipts = new ReceiptLog(deps.clock, receipt => this.receiptListeners.notify(receipt))
    this.decisions = new Decisions(layout, deps, () => this.wake())
  }

  setServers(
    servers: readonly WantedServer[],
    members: MemberStates | undefined,
    causes: readonly PassCause[] = [],
  ): void {
    this.#receipts.addCauses(causes)
    this.decisions.setServers(servers, members)
  }

  /**
   * Updates the connection limits and the outlier detection with the traffic of the last second.
   * @returns true if a pass should follow at once
   */
  addSample(sample: ConnectionSample): boolean {
    const hasNewLimits = this.limits.addSample(sample, this.layout.config.pools)
    // These calls fail if HAProxy doesn't respond. The errors can be ignored, because a pass reports
    // the problem and the next sample tries again.
    this.#deps.control.markPools('lifo', this.limits.lifoPools).catch(() => undefined)
    this.#deps.control.send(commandsToKeepBusyServersUp(sample)).catch(() => undefined)
    this.#renewAffinity().catch(() => undefined)
    const observed = this.#lastObserved === this.#sampledObservation ? undefined : this.#lastObserved
    this.#sampledObservation = this.#lastObserved
    const hasNewDetections = this.decisions.addSample(sample, observed?.servers)
    this.#unblockSilentServers(sample).catch(() => undefined)
    this.#floods.limitFloodingClients(sample, this.layout.config).catch(() => undefined)
    this.#shareRenewer
      .watchPoolsWithUsedShares(sample, this.decisions.table.all(), this.layout.config)
      .catch(() => undefined)
    return hasNewDetections || hasNewLimits
  }

  /**
   * If outlier detection found servers that stopped responding, looks for a client that is blocking
   * them and limits that client.
   */
  async #unblockSilentServers({ servers }: ConnectionSample): Promise<void> {
    const { detections, table } = this.decisions
    const silent = detections.filter(
      found =>
        found.detector === 'silent pool' || (found.detector === 'outlier' && found.cause === 'hung'),
    )
    if (silent.length === 0) return
    const keys = servers.flatMap(({ pool, address, backends }) => {
      const name = table.get(pool, address)?.wanted.name
      const isSilent = silent.some(found => found.pool === pool && (found.server ?? name) === name)
      return isSilent ? backends.map(({ backend, server }) => `${backend}/${server}`) : []
    })
    await this.#deps.control.limitClientsBlockingServers(
      new Set(keys),
      this.layout.config.trusted_proxies,
    )
  }

  /**
   * Takes over the previous agent's state. It also decides the servers' states immediately, because
   * `renderFile` needs them.
   */
  adoptPreviousState(previousState: PreviousAgentState): void {
    this.decisions.adoptPreviousServers(previousState)
    const { servers } = this.decisions.decideWithoutObserving()
    this.#receipts.setInitialServers(this.layout.filterByConfiguredPools(servers))
  }

  /**
   * Renders HAProxy's configuration file from the latest decisions.
   * @throws TemplateError
   */
  renderFile(): string {
    return this.layout.renderFile(this.decisions.table.all()).text
  }

  /**
   * Returns a server as the last pass observed it in HAProxy.
   * @param key the backend and server name, such as `web/slot1`
   */
  observedServer(key: string): ObservedServer | undefined {
    return this.#lastObserved?.servers.get(key)
  }

  /** Returns how long to wait for the next pass if no event occurs and no decision is due. */
  idlePauseMs(): number {
    const { minMs, maxMs, msPerServer } = IDLE_PAUSE
    if (!this.#isAllApplied) return minMs
    return Math.max(minMs, Math.min(maxMs, (this.#lastObserved?.servers.size ?? 0) * msPerServer))
  }

  reloadWaitMs(): number {
    const spacingMs = this.layout.config.reloadSpacingMs ?? RELOAD_SPACING_MS
    return Math.max(0, this.#lastReloadMs + spacingMs - this.#deps.clock.nowMs())
  }

  /**
   * Runs one pass: observe, decide, plan, apply.
   * @returns when the next pass is due even if no event occurs, in milliseconds on the monotonic clock.
   *   May be infinite.
   * @throws if the pass fails. Commands that were already sent stay in effect, and the next pass
   *   finishes the change.
   */
  async run(signal: AbortSignal): Promise<number> {
    const { clock } = this.#deps
    const countBefore = this.commandCount
    // After a long idle pause, the first change still gets a partial pass.
    const isFirstChange = this.#isAllApplied && this.decisions.table.changedPools.size > 0
    if (isFirstChange && Number.isFinite(this.#nextFullPassMs) && this.#nextFullPassMs <= clock.nowMs())
      this.#postponeFullPass()
    const fullPassMs = this.#nextFullPassMs
    this.#nextFullPassMs = Number.NEGATIVE_INFINITY // so that a full pass follows if this one fails
    const partialPassResultMs =
      clock.nowMs() < fullPassMs ? await this.#reconcileChangedPools() : undefined
    if (partialPassResultMs !== undefined) this.#nextFullPassMs = fullPassMs
    const nextPassMs =
      partialPassResultMs === undefined
        ? await this.#reconcileAllPools(signal)
        : Math.min(partialPassResultMs, fullPassMs)
    this.#followUps = this.commandCount > countBefore ? this.#followUps + 1 : 0
    if (this.#followUps === 0) return nextPassMs
    this.#isAllApplied = false
    return Math.min(nextPassMs, clock.nowMs() + backoffMs(FOLLOW_UP, this.#followUps - 1))
  }

  /**
   * Runs a partial pass, which only sends runtime commands for the pools that changed. Writing the
   * configuration file, reloading and handling drift are left to a full pass.
   * @returns when the next pass is due, or undefined if a full pass must run now
   */
  async #reconcileChangedPools(): Promise<number | undefined> {
    const { control, clock } = this.#deps
    const { decisions, layout } = this
    const pools = new Set([...decisions.table.changedPools, ...[...this.#commanded].map(poolOf)])
    if (2 * pools.size > Object.keys(layout.config.pools).length) return undefined
    const titles = new Set([...pools].flatMap(pool => [`backend ${pool}`, `backend ${pool}.unsafe`]))
    const loaded = control.loaded.filter(({ title }) => titles.has(title))
    const backends = loaded.map(({ title }) => sectionName(title))
    const observed = { loaded, ...(await control.observe(decisions.needsStatistics, backends)) }
    // Returns true if someone other than Muster changed the server. A server in the `.unsafe` backend
    // tracks its counterpart in the main backend, so a command that Muster sent for the counterpart
    // explains a change to either of them.
    const isForeign = (key: string) =>
      !this.#commanded.has(key.replace('.unsafe/', '/')) &&
      hasServerChanged(key, this.#lastObserved, observed)
    if (
      observed.workerPid !== this.#lastObserved?.workerPid ||
      [...observed.servers.keys()].some(isForeign)
    )
      return undefined
    await this.#sendConnectionLimits({ workerPid: observed.workerPid, loaded: control.loaded })
    const decided = this.#decide(observed, pools)
    if (decided === undefined) return undefined
    // Another pool may have changed while this pass was waiting for HAProxy.
    if ([...decisions.table.changedPools].some(pool => !pools.has(pool))) this.wake()
    await this.#renewAffinity()
    const plan = planSlotUpdates(observed, decided, layout)
    if (plan.kind === 'nothing') return decided.recheckAtMs
    const startedAtMs = clock.nowMs()
    this.#lastCompleted = undefined
    this.#isFileBehind = true
    await this.#send(listPlannedCommands(plan))
    const author = { actor: 'muster', causes: this.#receipts.causesOfDecision }
    const change = {
      ...decided,
      servers: layout.filterByConfiguredPools(decided.servers),
      pools,
    }
    this.#receipts.issue(
      author,
      { method: 'runtime', commands: formatPlannedCommands(plan) },
      change,
      startedAtMs,
    )
    return decided.recheckAtMs
  }

  async #reconcileAllPools(signal: AbortSignal): Promise<number> {
    await this.#replaceExpiredCertificates()
    const observed = await this.#observe()
    const previous = this.#lastObserved
    const commanded = this.#commanded
    this.#lastObserved = observed
    this.#commanded = new Set()
    await this.#sendConnectionLimits(observed)
    const replaced = await this.#deps.control.findReplacedCode()
    this.#replacedCode = replaced && REPLACED_CODE[replaced]
    const isDue = this.decisions.isDue || replaced !== undefined
    if (this.#isAllApplied && !isDue && isHaproxyStateUnchanged(previous, observed)) {
      this.#postponeFullPass()
      return NEVER
    }
    const decided = this.#decide(observed)
    // Wait until this node joins the cluster, which triggers the next pass.
    if (decided === undefined) return NEVER
    // Renew the affinity entries before applying the plan, so that a new server already has its entries
    // when it serves its first page.
    if (observed.workerPid !== undefined) await this.#renewAffinity()
    const planned = planChange(
      observed,
      decided,
      this.layout,
      this.#replacedCode === undefined ? [] : [this.#replacedCode.what],
    )
    const postponedUntilMs = await this.#apply(planned, observed, previous, commanded, signal)
    const nextPassMs = Math.min(decided.recheckAtMs, postponedUntilMs)
    const isComplete = postponedUntilMs === NEVER && this.problem === undefined
    this.#isAllApplied = isComplete && nextPassMs === NEVER
    if (isComplete) this.#postponeFullPass()
    return nextPassMs
  }

  /**
   * Lets the next passes cover only the pools that changed. This requires the `slots` template, because
   * in other templates any line can depend on any server.
   */
  #postponeFullPass(): void {
    const { template, drift, pools } = this.layout.config
    if (template === 'slots' && drift !== 'adopt' && Object.keys(pools).length >= FULL_PASS.poolsMin)
      this.#nextFullPassMs = this.#deps.clock.nowMs() + FULL_PASS.pauseMs
  }

  /**
   * Sends the servers' new `maxconn` values to HAProxy. No receipts are issued, because these limits
   * change every second.
   */
  async #sendConnectionLimits({
    workerPid,
    loaded,
  }: Pick<Observation, 'workerPid' | 'loaded'>): Promise<void> {
    const commands = this.limits.takePendingCommands(workerPid, loaded, this.layout.config.pools)
    await this.#deps.control.send(commands).catch((failure: unknown) => {
      this.limits.forgetSent()
      throw failure
    })
  }

  /**
   * Renews the entries in HAProxy's affinity table for the pools that are being deployed to. These
   * entries send a page's later requests to the server that served the page. They expire on their own,
   * so no receipts are issued.
   */
  async #renewAffinity(): Promise<void> {
    const { deployingPools, table } = this.decisions
    if (deployingPools.size === 0) return
    const lines = table.all().flatMap(server => {
      const slot = this.layout.slotOf(server)
      return slot && deployingPools.has(server.wanted.pool) ? affinityCommands(server, slot) : []
    })
    await this.#deps.control.renewAffinity(lines)
  }

  /**
   * Reads HAProxy's current state and its configuration file.
   * @param rereadsFiles whether to also read maps, ACLs and certificates from disk again
   */
  async #observe(rereadsFiles = false): Promise<Observation> {
    const { control } = this.#deps
    const [{ workerPid, servers }, file] = await Promise.all([
      control.observe(this.decisions.needsStatistics),
      control.readConfigFile(),
    ])
    await control.limitOldWorkers(this.layout.config.old_workers.max)
    const { loaded, takesPayload } = control
    const attached = await this.files.observe(loaded, rereadsFiles)
    return { workerPid, servers, loaded, takesPayload, ...attached, file }
  }

  /**
   * Decides the state of each server.
   * @returns undefined as long as it is unknown which of HAProxy's servers belong to cluster members
   */
  #decide(
    observed: Pick<Observation, 'servers' | 'loaded'>,
    pools?: ReadonlySet<string>,
  ): ServerDecisions | undefined {
    this.#isAllApplied = false
    const decided = this.decisions.decide(observed, pools)
    if (decided === undefined) {
      this.problem = OWN_SERVERS_UNKNOWN
      return undefined
    }
    if (this.problem === OWN_SERVERS_UNKNOWN) this.problem = undefined
    this.#receipts.assignCausesToDecision()
    return decided
  }

  /**
   * Applies a plan. With `balancer.drift: adopt`, changes that someone else made are not undone.
   * @returns when the postponed parts of the plan are due, in milliseconds on the monotonic clock. May
   *   be infinite.
   */
  async #apply(
    planned: HaproxyChange,
    observed: Observation,
    previous: Observation | undefined,
    commanded: ReadonlySet<string>,
    signal: AbortSignal,
  ): Promise<number> {
    const { clock } = this.#deps
    const hasNewWorker = previous !== undefined && previous.workerPid !== observed.workerPid
    const { author, isAltered } = this.#identifyAuthor(planned, hasNewWorker)
    const inHaproxy = (subject: string) =>
      isAltered ||
      (!hasNewWorker && !commanded.has(subject) && hasServerChanged(subject, previous, observed))
    const foreign = { inHaproxy, inFile: this.#wasFileEdited(observed) }
    try {
      // A new worker assumes that every server is UP until its own health checks fail.
      if (hasNewWorker) await this.#send(buildMarkDownAgainCommands(previous, observed))
      const reviewed = this.drift.review(planned, foreign, this.layout, clock.nowMs())
      const { change, keepsFile, recheckAtMs } = reviewed
      const job = { change, observed, author, signal }
      if (keepsFile) {
        await this.#applyWithoutReload(job)
        return recheckAtMs
      }
      await this.#restoreFile(observed)
      const reloadAtMs = change.plan.kind === 'reload' ? this.#nextReloadMs(change) : 0
      if (reloadAtMs > clock.nowMs()) {
        await this.#applyWithoutReload(job)
        this.#receipts.postponeCauses(author.causes)
        return Math.min(reloadAtMs, recheckAtMs)
      }
      if (change.plan.kind === 'reload') await this.#tryReload(job)
      else await this.#applyFully(job)
      await this.#saveServers(change)
      const readyServers = change.servers.filter(({ decision }) => decision.targetState === 'ready')
      const areAllInHaproxy = readyServers.every(server => server.observed !== undefined)
      if (this.layout.hasNoPlaceForMembers && !areAllInHaproxy) this.problem ??= NO_PLACE_FOR_MEMBERS
      return recheckAtMs
    } catch (failure) {
      this.#lastCompleted = undefined // the change may have been partly applied
      if (!(failure instanceof UnknownReplyError) || clock.nowMs() < this.#nextReloadForUnknownReplyMs)
        throw failure
      this.#nextReloadForUnknownReplyMs = clock.nowMs() + UNKNOWN_REPLY_SPACING_MS
      const reloadReasons = [messageOf(failure)]
      const change = planChange(observed, planned, this.layout, reloadReasons)
      await this.#tryReload({ change, observed, author, signal })
      return NEVER
    }
  }

  /**
   * Determines the causes of a planned change. If Muster's desired state is the same as before, the
   * plan only undoes what someone else did.
   * @returns the `author` for the receipt, and `isAltered`, which is true if someone else changed
   *   HAProxy's servers or configuration
   */
  #identifyAuthor({ text, servers, removed, plan }: HaproxyChange, hasNewWorker: boolean) {
    if (this.#replacedCode !== undefined) {
      const causes = [this.#replacedCode, ...this.#receipts.causesOfDecision]
      return { author: { actor: 'muster', causes }, isAltered: false }
    }
    const last = this.#lastCompleted
    const isSame = last?.text === text && listServerChanges(last.servers, servers).length === 0
    const isNothingNew = isSame && removed.length === 0
    // A new HAProxy worker never received Muster's earlier runtime commands, so its servers can differ
    // from the desired state without anyone having changed them. But if the difference can only be
    // fixed with a reload, someone else must have loaded a different configuration.
    const isAltered = isNothingNew && (!hasNewWorker || plan.kind === 'reload')
    const what = isAltered ? 'changed outside Muster' : 'HAProxy was started or reloaded outside Muster'
    const causes = isNothingNew ? [{ what }] : this.#receipts.causesOfDecision
    return { author: { actor: 'muster', causes }, isAltered }
  }

  /**
   * Returns the earliest time at which HAProxy may be reloaded. If HAProxy already rejected this
   * configuration, the reload also waits for the retry delay.
   */
  #nextReloadMs({ wanted }: HaproxyChange): number {
    const allowedMs = this.#deps.clock.nowMs() + this.reloadWaitMs()
    const refused = this.#refused
    const isRefused = refused && listStructuralDifferences(refused.config, wanted.config).length === 0
    return isRefused ? Math.max(allowedMs, refused.retryAtMs) : allowedMs
  }

  /** Applies the part of a change that needs neither a reload nor a new file. */
  async #applyWithoutReload({ change, observed, author }: Job): Promise<void> {
    const plan = change.plan.kind === 'reload' ? planWithoutReload(change, observed) : change.plan
    await this.#send(listPlannedCommands(plan))
    if (plan.kind === 'nothing') this.#receipts.forgetCausesOfDecision()
    else
      this.#receipts.issue(author, { method: 'runtime', commands: formatPlannedCommands(plan) }, change)
  }

  /**
   * Applies the whole change, and reloads HAProxy if necessary.
   * @returns undefined if nothing changed
   * @throws if the change could not be completed
   */
  async #applyFully(job: Job): Promise<Receipt | undefined> {
    const { change, observed, author } = job
    const { plan, wanted } = change
    if (plan.kind === 'reload') return this.#reload(job, plan)
    const startedAtMs = this.#deps.clock.nowMs()
    const hasReceipt = this.#isFileBehind && this.#receipts.hasReportedServerStates(change)
    const isFileChanged = !hasReceipt && this.#changesFile(change, observed)
    await this.#send(listPlannedCommands(plan)) // before writing the file, because some servers may be about to stop
    const problem = await this.#writeFile(change.file)
    this.#deps.control.setLoadedConfig(wanted.config)
    this.files.markLoaded(wanted.attachments ?? observed.wantedAttachments)
    this.#markChangeCompleted(change)
    this.#receipts.clearPostponedCauses()
    this.problem = problem ?? this.#findLoadedConfigWriteProblem()
    if (plan.kind === 'runtime') {
      const work = { method: 'runtime', commands: formatPlannedCommands(plan) } as const
      return this.#receipts.issue(author, work, change, startedAtMs)
    }
    if (isFileChanged && problem === undefined)
      return this.#receipts.issue(author, { method: 'file' }, change, startedAtMs)
    this.#receipts.forgetCausesOfDecision()
    return undefined
  }

  async #reload({ change, observed, author, signal }: Job, plan: ReloadPlan): Promise<Receipt> {
    const { control, clock, log } = this.#deps
    const startedAtMs = clock.nowMs()
    this.#lastReloadMs = startedAtMs
    await this.#send(plan.out)
    const workerPid = await control.reload(change.file, signal)
    this.reloadCount++
    this.decisions.retries.clear()
    this.#refused = undefined
    this.#lastObserved = { ...observed, workerPid } // so that the next pass expects this worker
    this.#commanded = new Set(observed.servers.keys())
    await this.files.recordFilesAsLoaded(change.wanted.config)
    const tookMs = Math.round(clock.nowMs() - startedAtMs)
    log.info({ reasons: plan.reasons, tookMs }, 'haproxy reloaded')
    await this.#send(plan.after)
    control.setLoadedConfig(change.wanted.config)
    this.#markChangeCompleted(change)
    this.problem = this.#findLoadedConfigWriteProblem()
    // Errors are ignored, because the reload already succeeded and the next pass checks the new
    // worker's certificates again.
    await this.#replaceExpiredCertificates().catch(() => undefined)
    const work = {
      method: 'reload',
      reasons: plan.reasons,
      commands: formatPlannedCommands(plan),
    } as const
    return this.#receipts.issue(author, work, change, startedAtMs)
  }

  /** Applies a change that needs a reload. If that fails, a later pass tries again. */
  async #tryReload(job: Job): Promise<void> {
    const { clock, log } = this.#deps
    const { plan, wanted } = job.change
    try {
      await this.#applyFully(job)
    } catch (failure) {
      if (failure instanceof RuntimeSocketError || job.signal.aborted) throw failure
      this.#refused = { config: wanted.config, retryAtMs: clock.nowMs() + chooseRetryDelayMs(failure) }
      const problem = toHaproxyProblem(failure)
      const reasons = plan.kind === 'reload' ? plan.reasons : []
      if (problem.message !== this.problem?.message)
        log.error(
          { error: problem.message, reasons },
          'the new configuration is not active; the previous one is still in use',
        )
      this.problem = problem
    }
    this.wake() // the next pass observes the new worker or, after a failure, updates the old worker's servers
  }

  #markChangeCompleted({ text, servers }: HaproxyChange): void {
    this.#lastCompleted = { text, servers }
    this.#isFileBehind = false
    this.decisions.forgetRemoved()
  }

  /**
   * Sends runtime commands to HAProxy, and remembers which servers they affect.
   * @throws RuntimeSocketError or UnknownReplyError, in which case HAProxy may have executed some of
   *   the commands
   */
  async #send(commands: readonly RuntimeCommand[]): Promise<void> {
    for (const command of commands) if ('server' in command) this.#commanded.add(command.server)
    await this.#deps.control.send(commands)
    this.commandCount += commands.length
  }

  // --- HAProxy's configuration file

  /**
   * Writes the changes from partial passes that aren't in the configuration file yet. Call this after
   * the final pass.
   */
  async flushFile(): Promise<void> {
    if (!this.#isFileBehind || this.#lastObserved === undefined) return
    const decided = { servers: this.decisions.table.snapshot(), removed: [] }
    await this.#writeFile(planChange(this.#lastObserved, decided, this.layout).file)
    this.#isFileBehind = false
  }

  #wasFileEdited({ file }: Observation): boolean {
    return file !== undefined && file !== this.#deps.control.fileText
  }

  /**
   * Returns true if a change alters HAProxy's configuration file. Muster marks servers that are down as
   * `disabled` in that file, but a difference in these marks alone doesn't count. To ignore them, this
   * compares the change's `text`, which is its `file` without the marks.
   */
  #changesFile({ text, file }: HaproxyChange, observed: Observation): boolean {
    if (observed.file === file) return false
    const isGoneOrEdited = observed.file === undefined || this.#wasFileEdited(observed)
    return isGoneOrEdited || text !== this.#lastCompleted?.text
  }

  /**
   * If someone else edited HAProxy's configuration file, saves a copy of the edited file and restores
   * Muster's version.
   */
  async #restoreFile(observed: Observation): Promise<void> {
    const { control, log } = this.#deps
    if (!this.#wasFileEdited(observed)) return
    const reason = await control.saveEditedFile(observed.file ?? '')
    if (reason !== undefined)
      log.warn(
        { reason },
        "could not save a copy of HAProxy's configuration file, which was edited outside Muster",
      )
    await this.#writeFile(control.fileText ?? '')
  }

  /**
   * Writes the configuration file that HAProxy will load at its next start. A failure is returned as a
   * problem, and the next pass tries again.
   */
  async #writeFile(text: string): Promise<HaproxyProblem | undefined> {
    const { control, log } = this.#deps
    const problem = await catchWriteProblem(
      control.writeConfigUnchecked(text),
      "HAProxy's configuration file",
      OLD_FILE_AT_RESTART,
    )
    if (problem !== undefined && problem.message !== this.problem?.message)
      log.error({ error: problem.message }, "HAProxy's configuration file cannot be written")
    return problem
  }

  #findLoadedConfigWriteProblem(): HaproxyProblem | undefined {
    const failure = this.#deps.control.loadedFileError
    if (failure === undefined) return undefined
    return createWriteProblem('the record of what HAProxy has loaded', failure)
  }

  /**
   * Saves the list of the members' servers, so that it survives a restart of the agent. Does nothing if
   * a built-in template is used.
   */
  async #saveServers({ servers }: HaproxyChange): Promise<void> {
    if (!this.layout.hasUserTemplate) return
    const entered = servers.filter(({ decision }) => decision.targetState !== 'entering')
    const write = this.#deps.control.saveServers(entered.map(toTemplateServer))
    const problem = await catchWriteProblem(write, 'the server list for the next agent')
    this.problem ??= problem
  }

  /**
   * Updates maps or certificates in the running HAProxy, and issues a receipt.
   * @returns false if the change needs a reload
   */
  async updateFilesWithoutReload(
    texts: ReadonlyMap<string, string>,
    author: ChangeAuthor,
  ): Promise<boolean> {
    const commands = (await this.files.sendFileContents(texts))?.map(formatCommand)
    this.commandCount += commands?.length ?? 0
    if (commands?.length) this.#receipts.issue(author, { method: 'runtime', commands })
    return commands !== undefined
  }

  /**
   * Sends the next batch of the commands that `Balancer.setCertificates` needs, and issues a receipt.
   * Returns `partly` if it has to be called again.
   */
  async sendCertificateBatch(
    { accountMap, pems }: AcmeTexts,
    author: ChangeAuthor,
  ): Promise<'done' | 'partly' | 'needs-reload'> {
    const { acme } = this.layout.config
    if (acme === undefined) return 'done'
    if (!(await this.updateFilesWithoutReload(new Map([[acme.accountMap, accountMap]]), author)))
      return 'needs-reload'
    const step = await this.#certificates.sendNextBatch(acme.list, this.files.setAcmeCertificates(pems))
    const commands = typeof step === 'string' ? [] : step.map(formatCommand)
    this.commandCount += commands.length
    if (commands.length > 0) this.#receipts.issue(author, { method: 'runtime', commands })
    if (step === 'done') await this.#replaceExpiredCertificates()
    return typeof step === 'string' ? step : 'partly'
  }

  async #replaceExpiredCertificates(): Promise<void> {
    const commands = (await this.files.swapOutExpiredCertificates()).map(formatCommand)
    this.commandCount += commands.length
    if (commands.length > 0) this.#receipts.issue(EXPIRY, { method: 'runtime', commands })
  }

  // --- changing the configuration

  /**
   * Reports what a configuration would change and whether HAProxy would reject it, without applying it.
   * @param isDown true if HAProxy isn't running, in which case the change would only write the file for
   *   its next start
   * @throws RuntimeSocketError, TemplateError
   */
  async preview(config: CompiledConfig, isDown: boolean): Promise<ChangePreview> {
    const { layout, change, observed } = await this.#planConfig(config, isDown)
    const { plan, file } = change
    const isFileOnly = plan.kind === 'nothing' && (isDown || this.#changesFile(change, observed))
    const method = isFileOnly ? 'file' : plan.kind
    const before = observed.file ?? ''
    const refusal = await this.#deps.control.findConfigError(file)
    const reloadReasons = plan.kind === 'reload' ? plan.reasons : []
    return {
      id: computeChangeId(change),
      method,
      commands: formatPlannedCommands(plan),
      before,
      after: method === 'nothing' ? before : file,
      reasons: isDown ? [NOT_RUNNING] : reloadReasons,
      refusal,
      warning: layout.hasNoPlaceForMembers ? NO_PLACE_FOR_MEMBERS.message : undefined,
    }
  }

  /**
   * Activates a new configuration. If HAProxy rejects it, the old configuration stays active.
   * @param isDown true if HAProxy isn't running. The supervisor will then start it with the new file.
   * @returns undefined if there was nothing to change
   * @throws PlanStaleError, ConfigRefusedError, ReloadFailedError, BindError, TemplateError,
   *   RuntimeSocketError
   */
  async activateConfig(
    config: CompiledConfig,
    order: ActivationRequest,
    isDown: boolean,
    signal: AbortSignal,
  ): Promise<Receipt | undefined> {
    const { control, clock } = this.#deps
    const reloadReasons = order.reload === true ? ['asked for'] : []
    const { layout, observed, change } = await this.#planConfig(config, isDown, reloadReasons)
    if (order.expected !== undefined && order.expected !== computeChangeId(change))
      throw new PlanStaleError(order.expected)
    if (change.plan.kind === 'reload') {
      await control.assertValidConfig(change.file) // before any server is taken out of rotation
      await sleep(clock, this.reloadWaitMs(), signal)
    }
    const oldLayout = this.layout
    this.#setLayout(layout)
    try {
      await this.#restoreFile(observed)
      if (isDown) await control.installConfig(change.file)
      const receipt = isDown
        ? this.#receipts.issue(order, { method: 'file', reasons: [NOT_RUNNING] }, change)
        : await this.#applyFully({ change, observed, author: order, signal })
      this.drift.forgetTolerated()
      return receipt
    } catch (failure) {
      this.#setLayout(oldLayout)
      this.wake() // the next pass undoes the commands that were sent
      throw failure
    }
  }

  async #planConfig(config: CompiledConfig, isDown: boolean, reloadReasons: readonly string[] = []) {
    // Make the next pass cover all pools. A partial pass relies on the list of changed pools, which the
    // call to `#decide` below clears.
    this.#nextFullPassMs = Number.NEGATIVE_INFINITY
    const observed = isDown
      ? { ...NO_HAPROXY, file: await this.#deps.control.readConfigFile() }
      : await this.#observe(true)
    const decided = isDown
      ? { servers: this.decisions.table.snapshot(), removed: [] }
      : this.#decide(observed)
    if (decided === undefined) throw new RuntimeSocketError(OWN_SERVERS_UNKNOWN.message)
    const layout = this.layout.withConfig(config)
    layout.assignSlots(decided.servers)
    return { layout, observed, change: planChange(observed, decided, layout, reloadReasons) }
  }

  #setLayout(layout: ServerLayout): void {
    this.layout = layout
    this.#refused = undefined
    this.#lastCompleted = undefined
    this.#isFileBehind = false
    this.decisions.setLayout(layout)
  }
}

const NO_HAPROXY: Omit<Observation, 'file'> = {
  workerPid: undefined,
  servers: new Map(),
  loaded: [],
  wantedAttachments: new Map(),
}

/** Returns true if a server's administrative state or weight changed between two observations. */
function hasServerChanged(
  key: string,
  before: Observation | undefined,
  now: Pick<Observation, 'servers'>,
): boolean {
  const old = before?.servers.get(key)
  const server = now.servers.get(key)
  if (old === undefined || server === undefined) return false
  return old.admin !== server.admin || old.weight !== server.weight
}

function catchWriteProblem(write: Promise<void>, file: string, consequence = '') {
  return write.then(
    () => undefined,
    (failure: unknown) => createWriteProblem(file, messageOf(failure) + consequence),
  )
}

function createWriteProblem(file: string, reason: string): HaproxyProblem {
  return { code: 'BALANCER_UNWRITTEN', message: `${file} cannot be written: ${reason}` }
}

/**
 * Returns how many milliseconds to wait before retrying a configuration that failed. HAProxy may accept
 * a rejected configuration later, for example once a port is free again. Failed reloads are retried
 * least often, because each one makes HAProxy refuse connections for 2 s.
 */
function chooseRetryDelayMs(failure: unknown): number {
  if (failure instanceof ReloadFailedError) return 60_000
  return failure instanceof ConfigRefusedError ? 30_000 : 2_000
}

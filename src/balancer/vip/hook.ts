/** Runs the command `failover.hook`, which sends the visitors to this balancer. */
import { backoffMs, type Clock, type Log, runHook } from '../../base/tools/index.ts'
import { DNS } from './schema.ts'

/**
 * - `activate`: send the visitors to this balancer.
 * - `deactivate`: this balancer is not active. Only a router needs to know that.
 * - `check`: change nothing, and fail if `activate` would.
 */
type HookAction = 'activate' | 'deactivate' | 'check'

/** The command, and all that it is told. */
export interface HookInput {
  readonly command: string
  /** The setting `failover.env`. */
  readonly env: Readonly<Record<string, string>>
  /** A shared address, or `DNS`. */
  readonly ip: string
  readonly node: string
  readonly publicIps: readonly string[]
  readonly domains: readonly string[]
}

/** This balancer's place in the election. */
export interface HookRole {
  readonly isActive: boolean
  /** True while another balancer may be active, too, and this one will soon know who stays. */
  readonly isContested: boolean
  /**
   * True if a balancer is silent that has not left. It may be active behind a cut. False once it has failed, and
   * most members are on this side.
   */
  readonly isSplit: boolean
  readonly hasServers: boolean
}

/** The last call of the hook has failed. */
export interface HookFailure {
  readonly code: 'failover-hook-fails'
  readonly ip: string
  readonly isActive: boolean
  /** The way in which the command has ended, with the last line of its output. */
  readonly detail: string
}

/** One message for the provider, and how far it has come. */
interface Task {
  readonly key: string
  readonly input: HookInput
  readonly isActive: boolean
  isDone: boolean
  dueMs: number
  failures: number
  /** The action of the last call, if it has failed. */
  failed?: HookAction | undefined
}

const RETRY = { minMs: 1_000, maxMs: 30_000 }
/** The active balancer repeats its call, because a late call of another one may have undone it (keepalived#100). */
const REPEAT_MS = 10_000
/**
 * In DNS, each name may cost some requests. So with many names, a call may take longer, and is repeated less
 * often. Cloudflare allows four requests a second.
 */
const PER_NAME_MS = 1_000
const TIMEOUT_MS = 60_000
/** A backup checks the hook after each change, and then this often, so that an expired token is found before it is needed. */
const BACKUP_CHECK_MS = 3_600_000
/** After this host was offline, it needs this long to hear the others again. WireGuard tries each 5 s. */
const REJOIN_MS = 10_000

/** Runs the hook once. Never rejects. @returns the problem, if it has failed */
export function callHook(
  action: HookAction,
  input: HookInput,
  clock: Clock,
  signal: AbortSignal,
): Promise<string | undefined> {
  const { command, ip, node, publicIps, domains } = input
  const env = {
    ...input.env,
    MUSTER_ACTION: action,
    MUSTER_ADDRESS: ip === DNS ? '' : ip,
    MUSTER_NODE: node,
    MUSTER_PUBLIC_IPV4: publicIps.find(own => !own.includes(':')) ?? '',
    MUSTER_PUBLIC_IPV6: publicIps.find(own => own.includes(':')) ?? '',
    MUSTER_DOMAINS: domains.join(' '),
  }
  const secrets = Object.values(input.env)
  return runHook({ command, env, secrets, signal, timeoutMs: TIMEOUT_MS + namesMsOf(input) }, clock)
}

/**
 * Calls the hook for one address, one call at a time. In a split, both sides serve, and both may be active. So
 * each side calls once, and then only checks. Repeated calls would move the visitors back and forth. Only the side
 * with most of the members goes on, and a side without servers never calls.
 */
export class FailoverHook {
  /** The time of the first successful call since this balancer became active. */
  routedSinceMs: number | undefined
  failure: HookFailure | undefined
  readonly #deps: { readonly clock: Clock; readonly log: Log; readonly onEnd: () => void }
  #task: Task | undefined
  /** True if the last check as a backup has failed. Then a check cannot tell whether this host is offline. */
  #isCheckBroken = false
  #wasSplit = false
  #call: { readonly action: HookAction; readonly ended: Promise<void>; kill(): void } | undefined

  constructor(deps: { readonly clock: Clock; readonly log: Log; readonly onEnd: () => void }) {
    this.#deps = deps
  }

  /** Starts a call if one is due. Call it in each pass. @returns true if it has started one */
  follow(input: HookInput, { isActive, isContested, isSplit, hasServers }: HookRole): boolean {
    const task = this.#taskFor(input, isActive)
    const mustWait = isActive && isContested
    if (mustWait) Object.assign(task, { isDone: false, dueMs: 0 })
    // The other side may have taken the visitors.
    if (isActive && this.#wasSplit && !isSplit) task.dueMs = 0
    this.#wasSplit = isSplit
    const isCutOff = isActive && isSplit && !hasServers
    if (isCutOff && this.#call?.action === 'activate') this.#call.kill()
    if (mustWait || isCutOff || this.#call !== undefined || task.dueMs > this.#deps.clock.nowMs())
      return false
    void this.#start(actionFor(task, isSplit && !this.#isCheckBroken), task)
    return true
  }

  /** Tells the hook that this balancer is no longer active, unless it knows that. Tries it once. */
  async release(): Promise<void> {
    if (this.#task === undefined) return
    const task = this.#taskFor(this.#task.input, false)
    if (this.#call?.action === 'check') this.#call.kill()
    await this.#call?.ended
    if (!task.isDone) await this.#start('deactivate', task)
  }

  /** Kills the call that runs. The next agent calls the hook again. */
  async stop(): Promise<void> {
    this.#task = undefined
    this.#call?.kill()
    await this.#call?.ended
  }

  #taskFor(input: HookInput, isActive: boolean): Task {
    const key = JSON.stringify([input, isActive])
    const before = this.#task
    if (before?.key === key) return before
    if (!isActive) this.routedSinceMs = undefined
    // A call that says the opposite is harmful now, and would hold up the right one.
    if (before?.isActive !== isActive) this.#call?.kill()
    this.#task = { key, input, isActive, isDone: false, dueMs: 0, failures: 0 }
    return this.#task
  }

  #start(action: HookAction, task: Task): Promise<void> {
    const abort = new AbortController()
    const ended = callHook(action, task.input, this.#deps.clock, abort.signal).then(problem => {
      this.#call = undefined
      if (this.#task === task && !abort.signal.aborted) {
        if (action === 'check' && !task.isActive) this.#isCheckBroken = problem !== undefined
        if (problem === undefined) this.#noteSuccess(action, task)
        else this.#noteFailure(action, task, problem)
      }
      this.#deps.onEnd()
    })
    this.#call = { action, ended, kill: () => abort.abort() }
    return ended
  }

  #noteSuccess(action: HookAction, task: Task): void {
    const { clock, log } = this.#deps
    const nowMs = clock.nowMs()
    const wasOffline = task.failed === 'check'
    task.failed = undefined
    if (action === 'check' && !task.isDone) {
      task.dueMs = nowMs + (wasOffline ? REJOIN_MS : 0)
      return
    }
    if (action === 'activate') this.routedSinceMs ??= nowMs
    if (!task.isDone) log.info({ ip: task.input.ip, action }, 'failover.hook has run')
    const isChecked = action === 'check' && !task.isActive
    const pauseMs = isChecked ? BACKUP_CHECK_MS : Math.max(REPEAT_MS, namesMsOf(task.input))
    Object.assign(task, { isDone: true, failures: 0, dueMs: nowMs + pauseMs })
    this.failure = undefined
  }

  #noteFailure(action: HookAction, task: Task, detail: string): void {
    const { clock, log } = this.#deps
    const { input, isActive } = task
    if (task.failures === 0) log.error({ ip: input.ip, action, detail }, 'failover.hook has failed')
    // If this host was offline, another balancer may have taken the visitors, and died since.
    if (isActive) task.isDone = false
    task.failed = action
    const maxMs = Math.max(RETRY.maxMs, 2 * namesMsOf(input))
    task.dueMs = clock.nowMs() + backoffMs({ ...RETRY, maxMs }, task.failures++)
    this.failure = { code: 'failover-hook-fails', ip: input.ip, isActive, detail }
  }
}

/** After a failure in a split, this host may be the one that is offline. A check shows when it is back. */
function actionFor({ isActive, isDone, failed }: Task, isSplit: boolean): HookAction {
  if (!isActive) return isDone ? 'check' : 'deactivate'
  return isSplit && (isDone || failed !== undefined) ? 'check' : 'activate'
}

function namesMsOf({ ip, domains }: HookInput): number {
  return ip === DNS ? domains.length * PER_NAME_MS : 0
}

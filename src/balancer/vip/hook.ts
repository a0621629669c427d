/** Runs the command `failover.hook`, which sends the visitors to this balancer. */
import { backoffMs, type Clock, type Log, runHook } from '../../base/tools/index.ts'
import { DNS } from './schema.ts'
import { REJOIN_MS } from './split.ts'

/**
 * - `activate`: send the visitors to this balancer.
 * - `deactivate`: this balancer is not active. Only a router needs to know that.
 * - `check`: change nothing, and fail if `activate` would.
 */
export type HookAction = 'activate' | 'deactivate' | 'check'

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

/** This balancer's place in the election. Its lists have the address, and with DNS also names. */
export interface HookRole {
  readonly isActive: boolean
  /** True while a balancer is silent. It may be active behind a cut. */
  readonly isSplit: boolean
  /** The names that should lead here. Each gets one call. Undefined while this balancer does not know them. */
  readonly claimed: readonly string[] | undefined
  /** The names that get a call again and again, if they are claimed. */
  readonly repeated: readonly string[]
  /** The start of the last probes, if no silent balancer has answered them. */
  readonly unansweredAtMs?: number | undefined
}

export interface HookDeps {
  readonly clock: Clock
  readonly log: Log
  readonly call: typeof callHook
  /** Runs after each call, with the names that it has sent to this balancer. */
  readonly onEnd: (routed: readonly string[]) => void
}

/** The calls for one command and one role. */
interface Task {
  readonly key: string
  readonly input: HookInput
  readonly isActive: boolean
  /** The names that the provider has confirmed. For a backup, it has the address after `deactivate`. */
  done: readonly string[]
  dueMs: number
  failures: number
  /** The action of the last call, if it has failed. */
  failed?: HookAction | undefined
  /** The time at which a check has worked again. */
  onlineAtMs?: number
}

/** Visitors may wait for the active balancer's next try. */
const RETRY_MS = { min: 1_000, activeMax: 5_000, backupMax: 30_000 }
/** The other side of a split has made its one call after about this time. */
const TAKEOVER_MS = 4_000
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

/** Calls the hook for one address, one call at a time. With nothing to say, it checks the hook. */
export class FailoverHook {
  /** The time of the last call that has taken the visitors, and was no repeat. Undefined on a backup. */
  routedSinceMs: number | undefined
  /** The way in which the last call has failed, with the last line of its output. */
  problem: string | undefined
  /** The number of calls with `activate` that have ended by themselves. */
  activations = 0
  readonly #deps: HookDeps
  #task: Task | undefined
  /** True if the last check as a backup has failed. Then a check cannot tell whether this host is offline. */
  #isCheckBroken = false
  #wasSplit = false
  #call:
    | {
        readonly action: HookAction
        readonly names: readonly string[]
        readonly ended: Promise<void>
        kill(): void
      }
    | undefined

  constructor(deps: HookDeps) {
    this.#deps = deps
  }

  /** Starts a call if one is due. Call it in each pass. @returns true if it has started one */
  follow(input: HookInput, role: HookRole): boolean {
    const task = this.#taskFor(input, role.isActive)
    const nowMs = this.#deps.clock.nowMs()
    if (role.isActive && role.isSplit !== this.#wasSplit)
      task.dueMs = role.isSplit ? nowMs + TAKEOVER_MS : 0
    this.#wasSplit = role.isSplit
    if (role.isActive) return this.#followAsActive(task, input, role, nowMs)
    if (this.#call !== undefined || task.dueMs > nowMs) return false
    void this.#start(task.done.length > 0 ? 'check' : 'deactivate', task, input, [input.ip])
    return true
  }

  /** Makes each name get its call again, because another balancer may have taken it. */
  forgetCalls(): void {
    if (this.#task?.isActive) this.#task.done = []
  }

  /** Also ends the call that runs, and the pause after a failure. */
  restart(): void {
    if (!this.#task?.isActive) return
    this.#task = undefined
    this.#call?.kill()
  }

  /** Tells the hook that this balancer is no longer active, unless it knows that. Tries it once. */
  async release(): Promise<void> {
    if (this.#task === undefined) return
    const task = this.#taskFor(this.#task.input, false)
    if (this.#call?.action === 'check') this.#call.kill()
    await this.#call?.ended
    if (task.done.length === 0) await this.#start('deactivate', task, task.input, [task.input.ip])
  }

  /** Kills the call that runs. The next agent calls the hook again. */
  async stop(): Promise<void> {
    this.#task = undefined
    this.#call?.kill()
    await this.#call?.ended
  }

  #followAsActive(task: Task, input: HookInput, role: HookRole, nowMs: number): boolean {
    const { claimed, repeated, isSplit, unansweredAtMs = -Infinity } = role
    const { names: running = [] } = this.#call ?? {}
    if (isSplit && claimed !== undefined && running.some(name => !claimed.includes(name)))
      this.#call?.kill()
    if (claimed === undefined || this.#call !== undefined) return false
    task.done = task.done.filter(name => claimed.includes(name))
    const isNews = claimed.length > task.done.length && task.failed === undefined
    const { onlineAtMs = -Infinity } = task
    const awaitsOthers = isSplit && nowMs - onlineAtMs < REJOIN_MS && unansweredAtMs < onlineAtMs
    if (awaitsOthers || (task.dueMs > nowMs && !isNews)) return false
    const names = claimed.filter(name => !task.done.includes(name) || repeated.includes(name))
    // After a failure in a split, this host may be the one that is offline. A check shows when it is back.
    const mayBeOffline = isSplit && task.failed !== undefined && !this.#isCheckBroken
    const domains = input.domains.filter(name => input.ip !== DNS || names.includes(name))
    if (names.length === 0 || mayBeOffline) void this.#start('check', task, input, [])
    else void this.#start('activate', task, { ...input, domains }, names)
    return true
  }

  #taskFor(input: HookInput, isActive: boolean): Task {
    // A new name must not make the active balancer call for the others again.
    const key = JSON.stringify(isActive ? { ...input, domains: undefined } : input)
    const before = this.#task
    if (before?.key === key) return Object.assign(before, { input })
    if (!isActive) this.routedSinceMs = undefined
    // A call that says the opposite is harmful now, and would hold up the right one.
    if (before?.isActive !== isActive) this.#call?.kill()
    this.#task = { key, input, isActive, done: [], dueMs: 0, failures: 0 }
    return this.#task
  }

  #start(action: HookAction, task: Task, input: HookInput, names: readonly string[]): Promise<void> {
    const { call, clock, onEnd } = this.#deps
    const abort = new AbortController()
    const ended = call(action, input, clock, abort.signal).then(problem => {
      this.#call = undefined
      if (this.#task !== task || abort.signal.aborted) return onEnd([])
      if (action === 'check' && !task.isActive) this.#isCheckBroken = problem !== undefined
      if (action === 'activate') this.activations++
      if (problem === undefined) this.#noteSuccess(action, task, names)
      else this.#noteFailure(action, task, problem)
      onEnd(action === 'activate' && problem === undefined ? names : [])
    })
    this.#call = { action, names, ended, kill: () => abort.abort() }
    return ended
  }

  #noteSuccess(action: HookAction, task: Task, names: readonly string[]): void {
    const { clock, log } = this.#deps
    const nowMs = clock.nowMs()
    const { input, isActive, failed } = task
    const isCheck = action === 'check'
    if (isCheck && failed === 'check') task.onlineAtMs = nowMs
    const added = names.filter(name => !task.done.includes(name))
    if (action === 'activate' && added.includes(input.ip)) this.routedSinceMs = nowMs
    if (added.length > 0) log.info({ ip: input.ip, action }, 'failover.hook succeeded')
    const pauseMs = isCheck && !isActive ? BACKUP_CHECK_MS : Math.max(REPEAT_MS, namesMsOf(input))
    Object.assign(task, { done: [...task.done, ...added], failed: undefined, dueMs: nowMs + pauseMs })
    if (isCheck && isActive && failed !== undefined) return // `activate` may still fail
    task.failures = 0
    this.problem = undefined
  }

  #noteFailure(action: HookAction, task: Task, detail: string): void {
    const { clock, log } = this.#deps
    const { input, isActive } = task
    if (task.failures === 0) log.error({ ip: input.ip, action, detail }, 'failover.hook failed')
    // If this host was offline, another balancer may have taken the visitors, and died since.
    if (action !== 'check' || !this.#isCheckBroken) this.forgetCalls()
    task.failed = action
    const maxMs = Math.max(isActive ? RETRY_MS.activeMax : RETRY_MS.backupMax, namesMsOf(input))
    task.dueMs = clock.nowMs() + backoffMs({ minMs: RETRY_MS.min, maxMs }, task.failures++)
    this.problem = detail
  }
}

function namesMsOf({ ip, domains }: HookInput): number {
  return ip === DNS ? domains.length * PER_NAME_MS : 0
}

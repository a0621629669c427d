/** Runs the `failover.hook` command, which directs client traffic to this load balancer. */
import { backoffMs, type Clock, type Log, runHook } from '../../base/tools/index.ts'
import { DNS } from './schema.ts'
import { REJOIN_MS } from './partition.ts'

/**
 * The action that the hook is asked to perform.
 * - `activate`: direct the traffic to this load balancer.
 * - `deactivate`: this load balancer is not active. Only a hook that controls a router needs to act on
 *   this.
 * - `check`: change nothing, but fail if `activate` would fail.
 */
export type HookAction = 'activate' | 'deactivate' | 'check'

/** The hook's command, and the values that are passed to it as environment variables. */
export interface HookInput {
  readonly command: string
  /** The setting `failover.env`. */
  readonly env: Readonly<Record<string, string>>
  /** A virtual IP, or the constant `DNS` if failover uses DNS. */
  readonly ip: string
  readonly node: string
  readonly publicIps: readonly string[]
  readonly domains: readonly string[]
}

/**
 * This load balancer's role in the election, as far as it affects the hook. The entries of `claimed`
 * and `repeated` are the virtual IP or, if failover uses DNS, the placeholder `DNS` and the domains.
 */
export interface HookRole {
  readonly isActive: boolean
  /**
   * True while another load balancer sends no reports. That load balancer may be active on the other
   * side of a network partition.
   */
  readonly isPartitioned: boolean
  /**
   * The addresses and domains that should point to this load balancer. The hook is called once for
   * each. Undefined while they haven't been determined yet.
   */
  readonly claimed: readonly string[] | undefined
  /**
   * The addresses and domains for which the hook is called repeatedly, provided that they are also in
   * `claimed`.
   */
  readonly repeated: readonly string[]
  /**
   * The time at which the last round of probes started. It is only set if the probes got no response
   * from any of the load balancers that have stopped sending reports.
   */
  readonly unansweredAtMs?: number | undefined
}

export interface HookDeps {
  readonly clock: Clock
  readonly log: Log
  readonly call: typeof callHook
  /**
   * Called after each run of the hook, with the addresses and domains that the run directed to this
   * load balancer.
   */
  readonly onEnd: (routed: readonly string[]) => void
}

/** The progress of the hook calls for one input and one role (active or standby). */
interface Task {
  readonly key: string
  readonly input: HookInput
  readonly isActive: boolean
  /**
   * The addresses and domains for which the hook has succeeded. On a standby, the list contains the
   * address once `deactivate` has succeeded.
   */
  done: readonly string[]
  dueMs: number
  failures: number
  /** The action of the last call, if that call failed. */
  failed?: HookAction | undefined
  /** The time at which a `check` call succeeded after the previous one had failed. */
  onlineAtMs?: number
}

/**
 * The delays before a failed hook call is retried. The active load balancer retries sooner, because
 * clients may be waiting for its call to succeed.
 */
const RETRY_MS = { min: 1_000, activeMax: 5_000, backupMax: 30_000 }
/**
 * When a network partition begins, a load balancer on the other side may take over by calling the hook
 * once. This is roughly how long that takes. The active load balancer waits this long before repeating
 * its own call, so that its call comes last.
 */
const TAKEOVER_MS = 4_000
/**
 * How often the active load balancer repeats its hook call. It repeats the call because a late call
 * from another load balancer may have undone its effect (keepalived#100).
 */
const REPEAT_MS = 10_000
/**
 * The extra time that a DNS hook gets per domain. Each domain may need several API requests, and
 * Cloudflare allows only four requests per second. With many domains, a call therefore has a longer
 * timeout and is repeated less often.
 */
const PER_DOMAIN_MS = 1_000
const TIMEOUT_MS = 60_000
/**
 * How often a standby runs the hook's `check` action, in addition to running it after each change. The
 * check finds an expired token before the token is needed.
 */
const STANDBY_CHECK_MS = 3_600_000

/**
 * Runs the hook once. Never rejects.
 * @returns a description of the failure, or undefined if the hook succeeded
 */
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
  return runHook(
    { command, env, secrets, signal, timeoutMs: TIMEOUT_MS + computeExtraTimeForDomainsMs(input) },
    clock,
  )
}

/**
 * Calls the hook for one address, one call at a time. When there is nothing to activate or deactivate,
 * it runs the hook's `check` action instead.
 */
export class FailoverHook {
  /**
   * The time of the last call that directed the traffic to this load balancer, not counting repeated
   * calls. Undefined on a standby.
   */
  routedSinceMs: number | undefined
  /** Describes how the last call failed, including the last line of the hook's output. */
  problem: string | undefined
  /**
   * The number of `activate` calls that ran to completion, whether they succeeded or failed. Calls that
   * were killed don't count.
   */
  activations = 0
  readonly #deps: HookDeps
  #task: Task | undefined
  /**
   * True if the hook's `check` action was already failing while this host was a standby. A failing
   * check normally suggests that this host is offline, but in this case the check itself may be broken.
   */
  #isCheckBroken = false
  #wasPartitioned = false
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

  /**
   * Starts a hook call if one is due. Call this method in every pass.
   * @returns true if a call was started
   */
  callIfDue(input: HookInput, role: HookRole): boolean {
    const task = this.#getOrCreateTask(input, role.isActive)
    const nowMs = this.#deps.clock.nowMs()
    if (role.isActive && role.isPartitioned !== this.#wasPartitioned)
      task.dueMs = role.isPartitioned ? nowMs + TAKEOVER_MS : 0
    this.#wasPartitioned = role.isPartitioned
    if (role.isActive) return this.#callIfDueAsActive(task, input, role, nowMs)
    if (this.#call !== undefined || task.dueMs > nowMs) return false
    void this.#startCall(task.done.length > 0 ? 'check' : 'deactivate', task, input, [input.ip])
    return true
  }

  /**
   * Forgets which calls succeeded, so that the hook is called again for every address and domain. This
   * is needed when another load balancer may have taken them over.
   */
  forgetCalls(): void {
    if (this.#task?.isActive) this.#task.done = []
  }

  /**
   * Makes the active load balancer start its hook calls from scratch. This kills a running call, and
   * cancels the retry delay after a failure.
   */
  restartCalls(): void {
    if (!this.#task?.isActive) return
    this.#task = undefined
    this.#call?.kill()
  }

  /**
   * Calls the hook with `deactivate`, unless that call has already succeeded. A failed call is not
   * retried.
   */
  async release(): Promise<void> {
    if (this.#task === undefined) return
    const task = this.#getOrCreateTask(this.#task.input, false)
    if (this.#call?.action === 'check') this.#call.kill()
    await this.#call?.ended
    if (task.done.length === 0) await this.#startCall('deactivate', task, task.input, [task.input.ip])
  }

  /** Kills the running call, if there is one. The next agent calls the hook again. */
  async stop(): Promise<void> {
    this.#task = undefined
    this.#call?.kill()
    await this.#call?.ended
  }

  #callIfDueAsActive(task: Task, input: HookInput, role: HookRole, nowMs: number): boolean {
    const { claimed, repeated, isPartitioned, unansweredAtMs = -Infinity } = role
    const { names: running = [] } = this.#call ?? {}
    if (isPartitioned && claimed !== undefined && running.some(name => !claimed.includes(name)))
      this.#call?.kill()
    if (claimed === undefined || this.#call !== undefined) return false
    task.done = task.done.filter(name => claimed.includes(name))
    const hasNewNames = claimed.length > task.done.length && task.failed === undefined
    const { onlineAtMs = -Infinity } = task
    const awaitsOthers = isPartitioned && nowMs - onlineAtMs < REJOIN_MS && unansweredAtMs < onlineAtMs
    if (awaitsOthers || (task.dueMs > nowMs && !hasNewNames)) return false
    const names = claimed.filter(name => !task.done.includes(name) || repeated.includes(name))
    // If a call fails during a network partition, this host may be the one that is offline. Run `check`
    // until it succeeds, which shows that the host is back online.
    const mayBeOffline = isPartitioned && task.failed !== undefined && !this.#isCheckBroken
    const domains = input.domains.filter(name => input.ip !== DNS || names.includes(name))
    if (names.length === 0 || mayBeOffline) void this.#startCall('check', task, input, [])
    else void this.#startCall('activate', task, { ...input, domains }, names)
    return true
  }

  #getOrCreateTask(input: HookInput, isActive: boolean): Task {
    // A different key starts a new task. On the active load balancer, leave the domains out of the key,
    // so that adding a domain doesn't call the hook again for the existing domains.
    const key = JSON.stringify(isActive ? { ...input, domains: undefined } : input)
    const before = this.#task
    if (before?.key === key) return Object.assign(before, { input })
    if (!isActive) this.routedSinceMs = undefined
    // If the role changed, kill the running call, because it requests the opposite action and would
    // delay the correct call.
    if (before?.isActive !== isActive) this.#call?.kill()
    this.#task = { key, input, isActive, done: [], dueMs: 0, failures: 0 }
    return this.#task
  }

  #startCall(
    action: HookAction,
    task: Task,
    input: HookInput,
    names: readonly string[],
  ): Promise<void> {
    const { call, clock, onEnd } = this.#deps
    const abort = new AbortController()
    const ended = call(action, input, clock, abort.signal).then(problem => {
      this.#call = undefined
      if (this.#task !== task || abort.signal.aborted) return onEnd([])
      if (action === 'check' && !task.isActive) this.#isCheckBroken = problem !== undefined
      if (action === 'activate') this.activations++
      if (problem === undefined) this.#recordSuccess(action, task, names)
      else this.#recordFailure(action, task, problem)
      onEnd(action === 'activate' && problem === undefined ? names : [])
    })
    this.#call = { action, names, ended, kill: () => abort.abort() }
    return ended
  }

  #recordSuccess(action: HookAction, task: Task, names: readonly string[]): void {
    const { clock, log } = this.#deps
    const nowMs = clock.nowMs()
    const { input, isActive, failed } = task
    const isCheck = action === 'check'
    if (isCheck && failed === 'check') task.onlineAtMs = nowMs
    const added = names.filter(name => !task.done.includes(name))
    if (action === 'activate' && added.includes(input.ip)) this.routedSinceMs = nowMs
    if (added.length > 0) log.info({ ip: input.ip, action }, 'failover.hook succeeded')
    const pauseMs =
      isCheck && !isActive ? STANDBY_CHECK_MS : Math.max(REPEAT_MS, computeExtraTimeForDomainsMs(input))
    Object.assign(task, { done: [...task.done, ...added], failed: undefined, dueMs: nowMs + pauseMs })
    // On the active load balancer, a successful `check` after a failure doesn't prove that `activate`
    // works, so keep reporting the failure.
    if (isCheck && isActive && failed !== undefined) return
    task.failures = 0
    this.problem = undefined
  }

  #recordFailure(action: HookAction, task: Task, detail: string): void {
    const { clock, log } = this.#deps
    const { input, isActive } = task
    if (task.failures === 0) log.error({ ip: input.ip, action, detail }, 'failover.hook failed')
    // The call may have failed because this host is offline. While it is, another load balancer may
    // move the traffic to itself and then die. To get the traffic back, this host must repeat even the
    // calls that already succeeded.
    if (action !== 'check' || !this.#isCheckBroken) this.forgetCalls()
    task.failed = action
    const maxMs = Math.max(
      isActive ? RETRY_MS.activeMax : RETRY_MS.backupMax,
      computeExtraTimeForDomainsMs(input),
    )
    task.dueMs = clock.nowMs() + backoffMs({ minMs: RETRY_MS.min, maxMs }, task.failures++)
    this.problem = detail
  }
}

function computeExtraTimeForDomainsMs({ ip, domains }: HookInput): number {
  return ip === DNS ? domains.length * PER_DOMAIN_MS : 0
}

import { isDeepStrictEqual } from 'node:util'
import { type Clock, type Log, messageOf, sleep } from '../../base/tools/index.ts'
import { type RegisteredInstance, type Registrar, RENEW_MS, TTL_MS } from './registrar.ts'

/** How long an instance is marked as draining in the registry before it is removed. */
const DRAIN_MARK_MS = 1_000
const RETRY_MS_MIN = 200
/**
 * How long a stopping service waits at most to be removed from a registry. The shorter limit applies if
 * the last call to the registry failed.
 */
const REMOVAL_WAIT_MS_MAX = { working: 6_000, failing: 1_000 }

/** Keeps this host's instances registered in one list of a registry, and renews their entries. */
export class RegisteredList {
  /**
   * The error of the last call to the registry, and the time at which the current series of failures
   * began. Undefined if the last call succeeded.
   */
  failure: { readonly problem: string; readonly sinceMs: number } | undefined
  readonly #clock: Clock
  readonly #log: Log
  readonly #closed = new AbortController()
  #registrar: Registrar
  #wanted: readonly RegisteredInstance[] = []
  /**
   * Instances that are still running but must be removed from the list. They are listed as draining
   * until `untilMs`.
   */
  readonly #leaving = new Map<string, { readonly instance: RegisteredInstance; untilMs?: number }>()
  /**
   * The entries that the registry may currently hold. Undefined until the first successful call,
   * because the registry may still hold entries from before the agent restarted.
   */
  #sent: readonly RegisteredInstance[] | undefined
  #wake = new AbortController()
  #attemptFinished = Promise.withResolvers<void>()
  readonly #running: Promise<void>

  constructor(
    registrar: Registrar,
    wanted: readonly RegisteredInstance[],
    { clock, log }: { readonly clock: Clock; readonly log: Log },
  ) {
    this.#registrar = registrar
    this.#wanted = wanted
    this.#clock = clock
    this.#log = log
    this.#running = this.#run()
  }

  /**
   * True if this host has no instances to register, and its entries have been removed or must have
   * expired by now.
   */
  get isEmpty(): boolean {
    if (this.#wanted.length > 0) return false
    return (
      this.#sent?.length === 0 || this.#clock.nowMs() - (this.failure?.sinceMs ?? Infinity) > TTL_MS
    )
  }

  /**
   * Sets the instances that should be registered. An instance that is no longer wanted is first marked
   * as draining if it is still running, and is removed immediately otherwise.
   * @param running the IDs of all running instances
   */
  setWanted(wanted: readonly RegisteredInstance[], running: ReadonlySet<string>): void {
    const before = this.#instances()
    for (const instance of this.#wanted)
      this.#leaving.set(instance.id, { instance: { ...instance, isDraining: true } })
    for (const { id } of wanted) this.#leaving.delete(id)
    for (const id of this.#leaving.keys()) if (!running.has(id)) this.#leaving.delete(id)
    this.#wanted = wanted
    if (!isDeepStrictEqual(before, this.#instances())) this.#wake.abort()
  }

  /**
   * Switches to a registrar with new settings. The new registrar takes over the existing entries, as it
   * would after a restart of the agent.
   */
  replaceRegistrar(registrar: Registrar): void {
    this.#registrar = registrar
    this.#wake.abort()
  }

  /** Returns true if the instance may currently be listed in the registry. */
  has(id: string): boolean {
    return [...this.#instances(), ...(this.#sent ?? [])].some(instance => instance.id === id)
  }

  /**
   * Waits until an unwanted instance has been removed from the registry. Gives up when a call to the
   * registry fails, or after `REMOVAL_WAIT_MS_MAX`.
   * @param id the instance's ID, or undefined to wait for all instances
   * @returns true if the instance was removed
   */
  async waitUntilRemoved(id: string | undefined, signal: AbortSignal): Promise<boolean> {
    const isRemoved = () => (id === undefined ? this.isEmpty : !this.has(id))
    const over = new AbortController()
    const waitMs = REMOVAL_WAIT_MS_MAX[this.failure === undefined ? 'working' : 'failing']
    const limit = sleep(this.#clock, waitMs, AbortSignal.any([signal, over.signal])).catch(() => {})
    let keepsWaiting = true
    while (keepsWaiting && !isRemoved())
      keepsWaiting = await Promise.race([
        this.#attemptFinished.promise.then(() => this.failure === undefined),
        limit.then(() => false),
      ])
    over.abort()
    return isRemoved()
  }

  /** Stops renewing the entries. They stay in the registry until they expire. */
  async close(): Promise<void> {
    this.#closed.abort()
    this.#wake.abort()
    await this.#running
  }

  #instances(): RegisteredInstance[] {
    return [...this.#wanted, ...[...this.#leaving.values()].map(({ instance }) => instance)]
  }

  async #run(): Promise<void> {
    let registrar = this.#registrar
    while (!this.#closed.signal.aborted) {
      if (registrar !== this.#registrar) registrar.close?.()
      registrar = this.#registrar
      this.#wake = new AbortController()
      await this.#sendInstances(registrar)
      this.#attemptFinished.resolve()
      this.#attemptFinished = Promise.withResolvers<void>()
      // Rejects when woken early.
      await sleep(this.#clock, this.#computePauseMs(), this.#wake.signal).catch(() => undefined)
    }
    registrar.close?.()
  }

  async #sendInstances(registrar: Registrar): Promise<void> {
    const { list } = registrar
    const { signal } = this.#closed
    for (const [id, { untilMs = Infinity }] of this.#leaving)
      if (untilMs <= this.#clock.nowMs()) this.#leaving.delete(id)
    const instances = this.#instances()
    if (instances.length === 0 && this.#sent?.length === 0) return void (this.failure = undefined)
    const marked = [...this.#leaving.values()]
    // Stop treating the registry as empty before making the call, because even a call that fails may
    // have written some entries.
    if (this.#sent?.length === 0) this.#sent = instances
    try {
      await registrar.set(instances, signal)
      this.#sent = instances
      if (this.failure !== undefined)
        this.#log.info({ list }, 'a registry is accepting registrations again')
      this.failure = undefined
    } catch (failure) {
      if (signal.aborted) return
      const problem = messageOf(failure)
      if (this.failure === undefined)
        this.#log.warn({ list, problem }, 'cannot register services in a registry; trying again')
      this.failure = { problem, sinceMs: this.failure?.sinceMs ?? this.#clock.nowMs() }
    }
    for (const mark of marked) mark.untilMs ??= this.#clock.nowMs() + DRAIN_MARK_MS
  }

  #computePauseMs(): number {
    const nowMs = this.#clock.nowMs()
    const marks = [...this.#leaving.values()].map(({ untilMs = nowMs }) => Math.ceil(untilMs - nowMs))
    const retryMs = this.failure && Math.max(RETRY_MS_MIN, nowMs - this.failure.sinceMs)
    return Math.min(RENEW_MS, retryMs ?? RENEW_MS, ...marks)
  }
}

import {
  type Address,
  backoffMs,
  type Deps,
  formatAddress,
  type Timer,
} from '../../../../base/tools/index.ts'
import type { Keyring } from '../../../memberlist/index.ts'
import type { KeyQuery } from '../key-query.ts'
import { encodeSerfMessage } from '../../messages.ts'

/** The minimum pause before the keys are sent to the same member again. The pause doubles each time. */
const RETRY_BACKOFF = { minMs: 1_000, maxMs: 60_000 }
/** Pause between key queries whose order matters, because Serf handles queries in parallel. */
const QUERY_PAUSE_MS = 150
/** Maximum number of repairs. An attacker with a retired key could use many addresses. */
const ADDRESSES_MAX = 64
/** A repair ends after this time. If the member still has the old key, a new repair starts. */
const REPAIR_MS = 10 * 60_000

interface ThisNode {
  readonly keyring: Keyring | undefined
  /** Encodes queries for one member. The list is empty if this node is not a member yet. */
  encode(queries: readonly { readonly name: KeyQuery; readonly payload: Uint8Array }[]): Uint8Array[]
  /** Encrypts a message with this key and sends it to one member. */
  send(key: Uint8Array, to: Address, body: Uint8Array): void
}

interface Repair {
  readonly startedAtMs: number
  /** When the keys were last sent. */
  readonly sentAtMs: number
  /** How often the keys were sent again. Each repeat doubles the pause before the next one. */
  readonly repeats: number
}

/**
 * Sends the current keys to members that still use a retired key, because they were offline
 * during a key rotation. The keys are sent in Serf's own key queries, so that a real Serf
 * agent understands them. The queries are encrypted with the retired key.
 */
export class KeyRepair {
  readonly #node: ThisNode
  readonly #deps: Omit<Deps, 'random'>
  /** The latest repair for each address, whether running or ended. */
  readonly #repairs = new Map<string, Repair>()
  readonly #timers = new Set<Timer>()

  constructor(node: ThisNode, deps: Omit<Deps, 'random'>) {
    this.#node = node
    this.#deps = deps
  }

  /**
   * Sends the current keys to a member that uses a retired key, unless they were just sent.
   */
  handleRetiredKey(from: Address, key: Uint8Array): void {
    const nowMs = this.#deps.clock.nowMs()
    const address = formatAddress(from)
    const last = this.#repairs.get(address)
    if (last !== undefined && nowMs - last.sentAtMs < backoffMs(RETRY_BACKOFF, last.repeats)) return
    if (last === undefined && !this.#makeSpace(nowMs)) return
    if (last === undefined || nowMs - last.startedAtMs >= REPAIR_MS) {
      this.#deps.log.warn(
        { from: address },
        'a member still uses a removed key; sending it the current keys',
      )
      this.#repairs.set(address, { sentAtMs: nowMs, startedAtMs: nowMs, repeats: 0 })
    } else {
      this.#repairs.set(address, { ...last, sentAtMs: nowMs, repeats: last.repeats + 1 })
    }
    this.#sendKeys(from, key)
  }

  close(): void {
    for (const timer of this.#timers) timer.cancel()
  }

  #sendKeys(to: Address, retiredKey: Uint8Array): void {
    const { keyring } = this.#node
    if (keyring?.primary === undefined) return
    const query = (name: KeyQuery, key: Uint8Array) => ({
      name,
      payload: encodeSerfMessage({ type: 'keyRequest', key }),
    })
    const messages = this.#node.encode([
      ...keyring.keys.map(key => query('_serf_install-key', key)),
      query('_serf_use-key', keyring.primary),
      query('_serf_remove-key', retiredKey),
    ])
    const installCount = keyring.keys.length
    for (const message of messages.slice(0, installCount)) this.#node.send(retiredKey, to, message)
    for (const [index, message] of messages.slice(installCount).entries()) {
      const timer = this.#deps.clock.after((index + 1) * QUERY_PAUSE_MS, () => {
        this.#timers.delete(timer)
        this.#node.send(retiredKey, to, message)
      })
      this.#timers.add(timer)
    }
  }

  /** Removes old repairs if there are too many. @returns whether a repair can be added */
  #makeSpace(nowMs: number): boolean {
    if (this.#repairs.size < ADDRESSES_MAX) return true
    for (const [address, { sentAtMs }] of this.#repairs)
      if (nowMs - sentAtMs > REPAIR_MS) this.#repairs.delete(address)
    return this.#repairs.size < ADDRESSES_MAX
  }
}

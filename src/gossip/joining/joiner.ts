import { type Address, type Deps, messageOf, sleep } from '../../base/tools/index.ts'
import { isPeerJoined, type PeerResponse, type ClusterView } from './join-list.ts'

/** The gossip operations that `keepJoined` needs. */
export interface JoinOperations {
  /**
   * Tries to join each address once. The result contains:
   * - `contacted`: the number of addresses that responded.
   * - `answered`: the addresses that responded.
   * - `errors`: why the other addresses failed.
   */
  join(addresses: readonly string[]): Promise<{
    contacted: number
    answered: readonly Address[]
    errors: readonly JoinError[]
  }>
  /**
   * Returns false once this node has begun to leave the cluster. No more joins are attempted after
   * that.
   */
  canJoin(): boolean
  view(): ClusterView
}

interface JoinError {
  readonly address: string
  readonly error: unknown
}

interface JoinerConfig {
  /** The join list: `host`, `host:port` or `name/host:port`. */
  readonly addresses: readonly string[]
  /** The maximum delay between two attempts to join an address. */
  readonly retryIntervalMs: number
}

/** The delay after the first failed attempt. The delay doubles after each further failure. */
const RETRY_MS_MIN = 100
/**
 * The maximum retry delay during `FAST_RETRY_PERIOD_MS`. After that period, the delay grows up to
 * `retryIntervalMs`.
 */
const FAST_RETRY_MS_MAX = 1_000
/**
 * How long a missing peer is retried at short intervals. A peer that is only restarting is back within
 * minutes, so after this period the retries become less frequent.
 */
const FAST_RETRY_PERIOD_MS = 10 * 60_000
/** How often to check whether each peer in the join list is still in the cluster. */
const CHECK_INTERVAL_MS = 1_000
/**
 * How long a peer must be missing before that is logged. The delay allows for a peer that is still
 * starting.
 */
const LOG_AFTER_MS = 3_000

/** An address in the join list, and the state of the attempts to join it. */
interface Peer {
  readonly address: string
  lastResponse?: PeerResponse
  /** The time at which the peer went missing. Undefined while the peer is in the cluster. */
  missingSinceMs?: number
  /** The errors of the latest attempt. Undefined once the peer has responded. */
  errors?: readonly string[]
  isLoggedAsMissing: boolean
  retryMs: number
  nextTryMs: number
}

/**
 * Joins every address in the join list, and joins an address again whenever its member is missing from
 * the cluster. This lets nodes start in any order, and lets the agent start while a peer is down. A
 * missing member is contacted even if other members are alive, because after a restart it may be unable
 * to find the cluster by itself. Each problem is logged once when it occurs, and once when it is
 * resolved.
 * @param onJoined called once an address has responded and another member is alive. A response alone
 *   isn't enough: all nodes often share the same list, so the response may come from this node itself.
 * @returns a promise that resolves when `signal` is aborted, and never rejects
 */
export async function keepJoined(
  config: JoinerConfig,
  deps: Deps,
  serf: JoinOperations,
  onJoined: () => void,
  signal: AbortSignal,
): Promise<void> {
  const joiner = new Joiner(config, deps, serf, onJoined)
  await Promise.all(joiner.peers.map(peer => joiner.keepPeerJoined(peer, signal)))
}

class Joiner {
  readonly peers: readonly Peer[]
  readonly #retryMsMax: number
  readonly #deps: Deps
  readonly #serf: JoinOperations
  readonly #onJoined: () => void
  #isInCluster = false
  #isAloneLogged = false

  constructor(config: JoinerConfig, deps: Deps, serf: JoinOperations, onJoined: () => void) {
    const state = { isLoggedAsMissing: false, retryMs: RETRY_MS_MIN, nextTryMs: 0 }
    this.peers = config.addresses.map(address => ({ address, ...state }))
    this.#retryMsMax = config.retryIntervalMs
    this.#deps = deps
    this.#serf = serf
    this.#onJoined = onJoined
  }

  async keepPeerJoined(peer: Peer, signal: AbortSignal): Promise<void> {
    const { clock } = this.#deps
    while (!signal.aborted) {
      const isMissing = this.#serf.canJoin() && !this.#updatePeer(peer)
      if (isMissing && clock.nowMs() >= peer.nextTryMs) await this.#tryToJoin(peer, signal)
      const waitMs = isMissing ? Math.max(0, peer.nextTryMs - clock.nowMs()) : CHECK_INTERVAL_MS
      // `sleep` throws if `signal` is aborted.
      await sleep(
        clock,
        Math.min(CHECK_INTERVAL_MS * this.#randomJitterFactor(), waitMs),
        signal,
      ).catch(() => undefined)
    }
  }

  /**
   * Updates the peer's state from the current view of the cluster.
   * @returns true if the peer is in the cluster
   */
  #updatePeer(peer: Peer): boolean {
    const view = this.#serf.view()
    const isAlone = !view.others.some(member => member.isAlive)
    if (isAlone) this.#isInCluster = false
    else if (!this.#isInCluster && peer.lastResponse !== undefined) this.#handleClusterJoined(peer)
    const isJoined = isPeerJoined(peer.address, peer.lastResponse, view)
    if (isJoined) this.#handlePeerJoined(peer)
    else peer.missingSinceMs ??= this.#deps.clock.nowMs()
    return isJoined
  }

  async #tryToJoin(peer: Peer, signal: AbortSignal): Promise<void> {
    const { clock } = this.#deps
    const { address } = peer
    const joining = this.#serf.join([address]).catch((error: unknown) => {
      // `join` rejects if this node is leaving, for example.
      return { contacted: 0, answered: [], errors: [{ address, error }] }
    })
    const result = await unlessAborted(joining, signal)
    if (result === undefined) return
    const nowMs = clock.nowMs()
    const hasResponded = result.contacted > 0
    // If the address responded, there is no need to retry quickly: either the peer is still joining, or
    // the address belongs to this node.
    const shouldRetryFast =
      !hasResponded && nowMs < (peer.missingSinceMs ?? nowMs) + FAST_RETRY_PERIOD_MS
    const retryMsMax = shouldRetryFast
      ? Math.min(FAST_RETRY_MS_MAX, this.#retryMsMax)
      : this.#retryMsMax
    peer.nextTryMs = nowMs + peer.retryMs * this.#randomJitterFactor()
    peer.retryMs = Math.min(peer.retryMs * 2, retryMsMax)
    if (hasResponded) this.#handleResponse(peer, result.answered)
    else this.#handleFailure(peer, result.errors)
  }

  #handleResponse(peer: Peer, addresses: readonly Address[]): void {
    const alive = this.#serf.view().others.filter(member => member.isAlive)
    peer.lastResponse = { addresses, aliveMembers: alive.map(member => member.name) }
    delete peer.errors
    // Wait before the next attempt, because the peer may take a moment to appear as a member.
    peer.nextTryMs = Math.max(peer.nextTryMs, this.#deps.clock.nowMs() + CHECK_INTERVAL_MS)
    // If this node was alone until now, `#updatePeer` logs "joined the cluster" instead.
    if (peer.isLoggedAsMissing && this.#isInCluster)
      this.#deps.log.info({ address: peer.address }, 'a peer from the join list is now reachable')
    peer.isLoggedAsMissing = false
    this.#updatePeer(peer)
  }

  #handleFailure(peer: Peer, errors: readonly JoinError[]): void {
    if (!this.#serf.canJoin()) return // a leaving node cannot join
    peer.errors = errors.map(({ address, error }) => `${address}: ${messageOf(error)}`)
    if (this.#serf.view().others.some(member => member.isAlive)) this.#logMissingPeer(peer, peer.errors)
    else this.#logNoPeerResponded()
  }

  /** Logs that a peer is missing. Only called while other members are alive. */
  #logMissingPeer(peer: Peer, errors: readonly string[]): void {
    const { clock, log } = this.#deps
    const missingForMs = clock.nowMs() - (peer.missingSinceMs ?? clock.nowMs())
    if (peer.isLoggedAsMissing || missingForMs < LOG_AFTER_MS) return
    peer.isLoggedAsMissing = true
    const { address } = peer
    if (peer.lastResponse === undefined)
      log.warn(
        { address, errors },
        'a peer from the join list is not responding; retrying until it responds',
      )
    else
      log.info(
        { address, errors },
        'a peer from the join list is no longer in the cluster; retrying until it is back',
      )
  }

  /**
   * Warns that this node is alone because no peer has responded. The warning is held back until every
   * missing peer has been tried once.
   */
  #logNoPeerResponded(): void {
    // Ignore the entries in the join list that aren't missing from the cluster, such as this node
    // itself. They are never contacted, so waiting for them to be tried would take forever.
    const awaitsFirstTry = ({ missingSinceMs, lastResponse, errors }: Peer) =>
      missingSinceMs !== undefined && lastResponse === undefined && errors === undefined
    if (this.#isAloneLogged || this.peers.some(awaitsFirstTry)) return
    const errors = this.peers.flatMap(peer => peer.errors ?? [])
    this.#deps.log.warn(
      { errors },
      'no peer from the join list has responded yet; this node is running on its own and will keep trying',
    )
    this.#isAloneLogged = true
    // The warning above already includes these peers' errors, so don't log each peer again.
    for (const peer of this.peers) peer.isLoggedAsMissing ||= peer.errors !== undefined
  }

  #handleClusterJoined(peer: Peer): void {
    this.#isInCluster = true
    this.#isAloneLogged = false
    this.#deps.log.info({ address: peer.address }, 'joined the cluster')
    this.#onJoined()
  }

  #handlePeerJoined(peer: Peer): void {
    if (peer.isLoggedAsMissing)
      this.#deps.log.info(
        { address: peer.address },
        'a peer from the join list is in the cluster again',
      )
    peer.isLoggedAsMissing = false
    peer.retryMs = RETRY_MS_MIN
    peer.nextTryMs = 0
    delete peer.missingSinceMs
    delete peer.errors
  }

  /**
   * Returns a random factor from 0.75 to 1.25, so that agents that lose the same peer retry at
   * different times.
   */
  #randomJitterFactor(): number {
    return 0.75 + this.#deps.random.float() / 2
  }
}

/**
 * Returns the result of `work`, or undefined as soon as `signal` is aborted. This avoids waiting for a
 * join, which can take 10 seconds.
 */
function unlessAborted<T>(work: Promise<T>, signal: AbortSignal): Promise<T | undefined> {
  return new Promise((resolve, reject) => {
    const onAbort = () => resolve(undefined)
    signal.addEventListener('abort', onAbort, { once: true })
    work.then(resolve, reject).finally(() => signal.removeEventListener('abort', onAbort))
  })
}

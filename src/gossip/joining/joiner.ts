import { type Address, type Deps, messageOf, sleep } from '../../base/tools/index.ts'
import { isPeerJoined, type PeerResponse, type ClusterView } from './join-list.ts'

/** The functions of gossip that joining uses. */
export interface Joinable {
  /**
   * Tries to join each address once. The result has:
   * - `contacted`: the number of addresses that answered.
   * - `answered`: these addresses.
   * - `errors`: why the other addresses failed.
   */
  join(addresses: readonly string[]): Promise<{
    contacted: number
    answered: readonly Address[]
    errors: readonly JoinError[]
  }>
  /** False as soon as this node begins to leave the cluster. Then no address is tried. */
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
  /** The longest pause between two tries. */
  readonly retryIntervalMs: number
}

/** The pause after the first failed try. The pause doubles after each further failure. */
const RETRY_MS_MIN = 100
/**
 * The longest pause during `FAST_RETRY_PERIOD_MS`. Later pauses grow up to `retryIntervalMs`.
 */
const FAST_RETRY_MS_MAX = 1_000
/**
 * For this long, a missing peer is retried quickly, because a restart takes only minutes. Later, the
 * peer is tried less often.
 */
const FAST_RETRY_PERIOD_MS = 10 * 60_000
/** How often the join list is compared with the cluster. */
const CHECK_MS = 1_000
/** A missing peer is logged only after this time, because it may just be starting. */
const LOG_AFTER_MS = 3_000

/** An address of the join list, and the results of joining it. */
interface Peer {
  readonly address: string
  lastResponse?: PeerResponse
  /** Since when the peer has been missing. Undefined while the peer is in the cluster. */
  missingSinceMs?: number
  /** The errors of the last try. Undefined after a response. */
  errors?: readonly string[]
  isLoggedAsMissing: boolean
  retryMs: number
  nextTryMs: number
}

/**
 * Joins the addresses of the list, and joins an address again whenever its member is missing.
 * So nodes can start in any order, and the agent also starts while a peer is down. A missing
 * member is tried even if others are alive, because after a restart that member may not find
 * the cluster itself. Each problem is logged once, and once more when it is solved.
 * @param onJoined called when an address has answered and another member is alive. A response
 * alone is not enough: it may be from this node itself, because often all nodes have the same
 * list
 * @returns when `signal` is aborted. Never throws
 */
export async function keepJoined(
  config: JoinerConfig,
  deps: Deps,
  serf: Joinable,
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
  readonly #serf: Joinable
  readonly #onJoined: () => void
  #isInCluster = false
  #isAloneLogged = false

  constructor(config: JoinerConfig, deps: Deps, serf: Joinable, onJoined: () => void) {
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
      const waitMs = isMissing ? Math.max(0, peer.nextTryMs - clock.nowMs()) : CHECK_MS
      // `sleep` throws if `signal` is aborted.
      await sleep(clock, Math.min(CHECK_MS * this.#jitter(), waitMs), signal).catch(() => undefined)
    }
  }

  /**
   * Compares a peer with the cluster as it is now.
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
      // For example, this node is leaving.
      return { contacted: 0, answered: [], errors: [{ address, error }] }
    })
    const result = await unlessAborted(joining, signal)
    if (result === undefined) return
    const nowMs = clock.nowMs()
    const hasAnswered = result.contacted > 0
    // After a response, fast retries are not needed. Either the peer is still joining, or the
    // address is this node's own.
    const isUrgent = !hasAnswered && nowMs < (peer.missingSinceMs ?? nowMs) + FAST_RETRY_PERIOD_MS
    const retryMsMax = isUrgent ? Math.min(FAST_RETRY_MS_MAX, this.#retryMsMax) : this.#retryMsMax
    peer.nextTryMs = nowMs + peer.retryMs * this.#jitter()
    peer.retryMs = Math.min(peer.retryMs * 2, retryMsMax)
    if (hasAnswered) this.#handleResponse(peer, result.answered)
    else this.#handleFailure(peer, result.errors)
  }

  #handleResponse(peer: Peer, addresses: readonly Address[]): void {
    const alive = this.#serf.view().others.filter(member => member.isAlive)
    peer.lastResponse = { addresses, aliveMembers: alive.map(member => member.name) }
    delete peer.errors
    // The peer may need a moment until it is in the cluster.
    peer.nextTryMs = Math.max(peer.nextTryMs, this.#deps.clock.nowMs() + CHECK_MS)
    // If this node was alone, `#updatePeer` logs instead that this node has joined the
    // cluster.
    if (peer.isLoggedAsMissing && this.#isInCluster)
      this.#deps.log.info({ address: peer.address }, 'a peer from the join list is now reachable')
    peer.isLoggedAsMissing = false
    this.#updatePeer(peer)
  }

  #handleFailure(peer: Peer, errors: readonly JoinError[]): void {
    if (!this.#serf.canJoin()) return // a leaving node cannot join
    peer.errors = errors.map(({ address, error }) => `${address}: ${messageOf(error)}`)
    if (this.#serf.view().others.some(member => member.isAlive)) this.#logMissing(peer, peer.errors)
    else this.#logAlone()
  }

  /** Logs a missing peer while other members are alive. */
  #logMissing(peer: Peer, errors: readonly string[]): void {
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
   * Warns that no peer answers and that this node is alone. Logs nothing until every address was tried.
   */
  #logAlone(): void {
    // Peers that were never missing, such as this node itself, are not tried. Do not wait for
    // them.
    const awaitsFirstTry = ({ missingSinceMs, lastResponse, errors }: Peer) =>
      missingSinceMs !== undefined && lastResponse === undefined && errors === undefined
    if (this.#isAloneLogged || this.peers.some(awaitsFirstTry)) return
    const errors = this.peers.flatMap(peer => peer.errors ?? [])
    this.#deps.log.warn(
      { errors },
      'no peer from the join list has responded yet; this node is running on its own and will keep trying',
    )
    this.#isAloneLogged = true
    // The warning has the errors of these peers, so they need no warning of their own.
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
  #jitter(): number {
    return 0.75 + this.#deps.random.float() / 2
  }
}

/**
 * Waits for `work`, but returns undefined as soon as `signal` is aborted. A join can take 10
 * s.
 */
function unlessAborted<T>(work: Promise<T>, signal: AbortSignal): Promise<T | undefined> {
  return new Promise((resolve, reject) => {
    const onAbort = () => resolve(undefined)
    signal.addEventListener('abort', onAbort, { once: true })
    work.then(resolve, reject).finally(() => signal.removeEventListener('abort', onAbort))
  })
}

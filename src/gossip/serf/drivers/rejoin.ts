import { backoffMs, type Deps, shuffle, sleep } from '../../../base/tools/index.ts'

interface ThisNode {
  /**
   * Tries to join the peer at `address`. Never rejects.
   * @returns true if the peer responded
   */
  join(address: string): Promise<boolean>
  /** True if this node is not leaving and knows no other alive member. */
  isAlone(): boolean
}

/**
 * How many peers are tried at the same time. They are tried in parallel because it takes 10 s to give
 * up on a peer that doesn't respond.
 */
const PARALLEL_MAX = 8
/** The backoff between two rounds of trying all peers. */
const PAUSE = { minMs: 500, maxMs: 30_000 }

/**
 * Keeps trying to join the peers from Serf's snapshot file for as long as this node is alone.
 * HashiCorp's Serf tries each peer only once. That isn't enough after a power failure, when all nodes
 * start together and each peer may still be down when it is tried.
 */
export async function rejoin(
  addresses: readonly string[],
  thisNode: ThisNode,
  { clock, random, log }: Deps,
  signal: AbortSignal,
): Promise<void> {
  const peers = shuffle([...addresses], random)
  for (let round = 0; peers.length > 0; round++) {
    for (let start = 0; start < peers.length; start += PARALLEL_MAX) {
      if (signal.aborted || !thisNode.isAlone()) return
      const responses = await Promise.all(
        peers.slice(start, start + PARALLEL_MAX).map(peer => thisNode.join(peer)),
      )
      if (responses.includes(true))
        return log.info({}, 'rejoined the cluster through a peer from the snapshot')
    }
    if (round === 0)
      log.warn(
        { tried: peers.length },
        'no peer from the snapshot has responded yet; retrying until one does',
      )
    const randomPauseMs = backoffMs(PAUSE, round) * (0.75 + random.float() / 2)
    await sleep(clock, randomPauseMs, signal).catch(() => undefined) // an abort ends the loop
  }
}

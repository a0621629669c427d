import { backoffMs, type Deps, shuffle, sleep } from '../../../base/tools/index.ts'

interface ThisNode {
  /** Never rejects. @returns whether the peer has answered */
  join(address: string): Promise<boolean>
  /** True if this node is not leaving and knows no other alive member. */
  isAlone(): boolean
}

/** This many peers are tried at the same time. A peer that does not answer takes 10 s. */
const PARALLEL_MAX = 8
/** The pause after all peers were tried. */
const PAUSE = { minMs: 500, maxMs: 30_000 }

/**
 * Tries to join the peers of the snapshot again and again, as long as this node is alone. Serf tries
 * each peer only once, which is not enough: after a power failure, all nodes start together, and every
 * attempt can come too early.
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

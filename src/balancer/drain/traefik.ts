import { type Address, type Clock, sleep } from '../../base/tools/index.ts'
import type { PeerQueries } from '../../cluster/peers/index.ts'
import { listTraefikAgents } from '../../cluster/tags/index.ts'
import type { Serf } from '../../gossip/serf/index.ts'
import { TRAEFIK_CALL } from './queries.ts'

/** The delay between two queries about Traefik. Traefik itself polls at most once a second. */
const POLL_MS = 500

/**
 * Waits until every Traefik instance has fetched a configuration that no longer contains `server`.
 * Sends at least one query.
 * @returns The agents that haven't confirmed this by the time `untilMs` is reached or `signal` aborts.
 */
export async function waitForTraefik(
  server: Address,
  untilMs: number,
  { serf, peers, clock }: { readonly serf: Serf; readonly peers: PeerQueries; readonly clock: Clock },
  signal: AbortSignal,
): Promise<string[]> {
  const confirmed = new Set<string>()
  const pending = () => listTraefikAgents(serf).filter(name => !confirmed.has(name))
  for (;;) {
    const responses = await peers.askNodes(TRAEFIK_CALL, pending(), server)
    for (const [name, { isInUse }] of responses) if (!isInUse) confirmed.add(name)
    if (pending().length === 0 || signal.aborted || clock.nowMs() >= untilMs) return pending()
    await sleep(clock, POLL_MS, signal).catch(() => undefined)
  }
}

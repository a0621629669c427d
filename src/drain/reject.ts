import { RefusedError } from '../api/index.ts'
import type { Engine } from '../serf/index.ts'
import type { ServiceStatus } from '../supervisor/index.ts'
import { balancersIn, type PeerQueries } from '../cluster/index.ts'
import { toSentence } from '../messages/index.ts'
import { findPoolBelowMinimum, LOOK_CALL, POOL_CALL } from './queries.ts'

/** Answers can be lost. */
const TRIES = 3

/**
 * Checks that each pool keeps its `min_servers` without these instances of this host.
 * @throws RefusedError, also if there are balancers and none answers
 */
export async function assertMayReject(
  { serf, peers }: { readonly serf: Engine; readonly peers: PeerQueries },
  instances: readonly ServiceStatus[],
): Promise<void> {
  const { name: server, ip } = serf.local()
  for (const { endpoint, instance } of instances) {
    if (endpoint === undefined || balancersIn(serf).length === 0) continue
    const { pool, port } = endpoint
    const looks = await untilAnswered(() => peers.askBalancers(LOOK_CALL, { server, pool }))
    const reason = findPoolBelowMinimum(looks)
    if (reason !== undefined) throw new RefusedError(toSentence(reason), reason)
    // Of two last servers that are rejected at once, only one gets its turn.
    const request = { phase: 'turn', pool, port, ip: instance?.ip ?? ip } as const
    const turns = await untilAnswered(() => peers.askBalancers(POOL_CALL, request))
    const awaited = [...turns.values()].find(({ awaits }) => awaits !== undefined)?.awaits
    if (awaited !== undefined)
      throw new RefusedError(`pool ${pool} needs ${server} until ${awaited} takes traffic`)
  }
}

async function untilAnswered<T extends ReadonlyMap<string, unknown>>(
  ask: () => Promise<T>,
): Promise<T> {
  for (let tries = 0; tries < TRIES; tries++) {
    const answers = await ask()
    if (answers.size > 0) return answers
  }
  throw new RefusedError('no balancer tells whether enough servers would remain')
}

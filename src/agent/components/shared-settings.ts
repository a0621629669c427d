import { otherBalancers } from '../../cluster/tags/index.ts'
import { differingSettings, ownSharedSettings, readSharedSettings } from '../../config/index.ts'
import type { RaisedAlert } from '../../operator/diagnostics/index.ts'
import type { Configuring } from '../apply/configuring.ts'
import type { Balancing } from '../balancer/balancing.ts'
import type { NodeContext } from './context.ts'

/**
 * The time limit for another balancer's answer. It is short, so that `muster doctor` does not wait long
 * for a frozen balancer.
 */
const ANSWER_MS_MAX = 2_000
/**
 * The maximum number of balancers that are asked. The limit is needed, because any member can claim to
 * be a balancer.
 */
const BALANCERS_ASKED_MAX = 16

/**
 * Serves this balancer's settings to callers that have the balancer key.
 * @returns a function that asks the other balancers, and returns an alert for each balancer whose
 *   settings differ
 */
export function shareSettings(
  { serf, peers, components }: NodeContext,
  { balancing, configuring }: { balancing: Balancing | undefined; configuring: Configuring },
): () => Promise<RaisedAlert[]> {
  const { balancer } = configuring.inForce
  if (balancer === undefined) return async () => []
  const answer = () =>
    ownSharedSettings(configuring.inForce, balancing?.applied ?? { settings: balancer })
  components.add({ api: { 'GET /v1/balancer-settings': answer } })

  const ask = async (name: string) =>
    readSharedSettings(
      await peers.ask(name, 'GET /v1/balancer-settings', {}, { timeoutMs: ANSWER_MS_MAX }),
    )
  const compare = async (name: string): Promise<RaisedAlert[]> => {
    // Other alerts name a balancer that does not answer.
    const other = await ask(name).catch(() => undefined)
    const own = other && readSharedSettings(answer())
    const paths = own && other ? differingSettings(own, other) : []
    const isSharing = [own, other].some(settings => settings?.parsed.balancer.address.length)
    return paths.length === 0 ? [] : [{ code: 'settings-differ', balancer: name, paths, isSharing }]
  }
  return async () =>
    (await Promise.all(otherBalancers(serf).slice(0, BALANCERS_ASKED_MAX).map(compare))).flat()
}

/** Helpers for testing what a provider reads from a real registry, without a load balancer. */
import { eventually } from '../harness/wait.ts'
import type { Provider } from '../../src/balancer/providers/index.ts'

/**
 * Waits until the provider lists exactly these servers.
 * @param wanted Entries such as `10.0.0.1:3000 ready`, `… draining` or `… lost`.
 */
export async function untilListed(provider: Provider, wanted: readonly string[]): Promise<void> {
  await eventually(
    () => statesIn(provider),
    states => typeof states !== 'string' && states.join() === wanted.toSorted().join(),
  )
}

/**
 * Waits until the provider has no server list for a reason that matches, and returns the full reason.
 */
export async function untilUnknown(provider: Provider, wanted: RegExp): Promise<string> {
  const isWanted = (states: string | string[]) => typeof states === 'string' && wanted.test(states)
  return String(await eventually(() => statesIn(provider), isWanted))
}

function statesIn(provider: Provider): string[] | string {
  const listing = provider.list()
  if ('unknown' in listing) return listing.unknown
  return listing.servers
    .map(({ ip, port, state, liveness }) => `${ip}:${port} ${liveness === 'failed' ? 'lost' : state}`)
    .sort()
}

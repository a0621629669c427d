/** Waits for the list of a provider that runs in the test's own process. */
import { eventually } from '../../lab/harness/wait.ts'
import { formatAddress } from '../../src/base/index.ts'
import type { Provider, ServerList } from '../../src/providers/provider.ts'

/** Waits until exactly these servers are listed, and do not drain. */
export async function untilListed(provider: Provider, ...addresses: string[]): Promise<ServerList> {
  const listing = await eventually(
    () => provider.list(),
    listing =>
      'servers' in listing &&
      listing.servers
        .filter(({ state, liveness }) => state === 'ready' && liveness === 'alive')
        .map(formatAddress)
        .sort()
        .join() === addresses.toSorted().join(),
  )
  return listing as ServerList
}

/** Waits until the provider has no list, and gives this reason. */
export async function untilUnknown(provider: Provider, reason: RegExp): Promise<void> {
  await eventually(
    () => provider.list(),
    listing => 'unknown' in listing && reason.test(listing.unknown),
  )
}

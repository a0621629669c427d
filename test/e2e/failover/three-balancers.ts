/** The site of `address-maintenance.test.ts` and `address-faults.test.ts`. */
import { AddressTier } from '../../harness/address-tier.ts'
import { TRANSFER_APP } from '../../harness/programs.ts'

/** The setting `failover.drain`. It is well above the life of each connection that ends by itself. */
export const DRAIN_MS = 10_000
/** All hosts share one machine. While an agent starts there, a healthy server can miss the default of 500 ms. */
const CHECK = { http: '/', timeout: '2s' }

/** Starts three load balancers and two servers, and runs `work` once each load balancer could take the virtual IP. */
export async function withThreeBalancers(work: (tier: AddressTier) => Promise<void>): Promise<void> {
  const balancer = { failover: { drain: `${DRAIN_MS}ms` }, pools: { web: { check: CHECK } } }
  const config = { balancers: 3, servers: 2, webapp: TRANSFER_APP, settings: () => ({ balancer }) }
  await using tier = await AddressTier.start(config)
  await tier.keepLogsOnFailure(async () => {
    await tier.untilSteady()
    await work(tier)
  })
}

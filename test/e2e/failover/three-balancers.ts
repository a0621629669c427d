/** The site that `address-maintenance.test.ts` and `address-faults.test.ts` share. */
import { AddressTier } from '../../harness/address-tier.ts'
import { TRANSFER_APP } from '../../harness/programs.ts'

/** The value of `failover.drain`. It is much longer than any connection that closes by itself. */
export const DRAIN_MS = 10_000
/**
 * The timeout is longer than the default of 500 ms because all hosts share one machine, where a healthy
 * server can respond slowly while an agent is starting.
 */
const CHECK = { http: '/', timeout: '2s' }

/**
 * Starts three load balancers and two servers, and runs `work` once every load balancer is ready to
 * take over the virtual IP.
 */
export async function withThreeBalancers(work: (tier: AddressTier) => Promise<void>): Promise<void> {
  const balancer = { failover: { drain: `${DRAIN_MS}ms` }, pools: { web: { check: CHECK } } }
  const config = { balancers: 3, servers: 2, webapp: TRANSFER_APP, settings: () => ({ balancer }) }
  await using tier = await AddressTier.start(config)
  await tier.keepLogsOnFailure(async () => {
    await tier.untilSteady()
    await work(tier)
  })
}

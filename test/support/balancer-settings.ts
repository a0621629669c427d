import type * as z from 'zod'
import { balancer } from '../../src/balancer/haproxy/config/schema.ts'

type Given = z.input<typeof balancer>

/**
 * Parses load balancer settings as they appear in `muster.yaml`, and fills in the defaults. The
 * statistics page is disabled, so that tests don't compete for its port.
 */
export function settingsOf(given: Given) {
  return { ...balancer.parse({ stats: false, ...given }), template: 'slots' as const }
}

export function poolsOf(pools: NonNullable<Given['pools']>) {
  return settingsOf({ pools }).pools
}

export function frontendsOf(frontends: NonNullable<Given['frontends']>) {
  return settingsOf({ frontends, trusted_proxies: '127.0.0.1' }).frontends // `accept_proxy` needs a list
}

/**
 * vip: lets several balancers share an IP address. One of them is active. keepalived moves the address when that one
 * falls silent. All other moves are planned, one at a time, and break no connection: the successor forwards the
 * packets of old connections to the former active balancer. `election.ts` has the rules.
 * With `failover.hook`, the same election runs without keepalived, and the hook moves a floating address or DNS.
 */
export { releaseLeftovers, Sharing } from './drivers/shared-addresses.ts'
export type { Election } from './election.ts'
export type { Health, HealthFacts } from './health.ts'
export { callHook } from './hook.ts'
export { HookFailover } from './hook-failover.ts'
export { GOSSIP_CLAIM_EVERY_MS, LocalBalancer, withoutDurations } from './local-balancer.ts'
export { PortChecks } from './port-checks.ts'
export type { Report } from './report.ts'
export type { AddressSettings } from './schema.ts'
export type { PoolHosts } from './sides.ts'
export { type ClusterHost, type Probes, SplitDetector } from './split.ts'
export {
  type AddressProblem,
  type AddressStatus,
  type Arrival,
  type HookAlert,
  type Move,
  type MoveRefusal,
  MoveRefusedError,
  type Obstacle,
  type VipRole,
  type SharedAddresses,
} from './status.ts'
export type { AddressFacts, WantedVip } from './view.ts'

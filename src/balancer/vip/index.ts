/**
 * Lets several load balancers share a virtual IP, which only the active load balancer holds.
 *
 * keepalived moves the virtual IP when the active load balancer stops responding. All other moves are
 * planned switchovers, which happen one at a time. A switchover doesn't break connections, because the
 * successor forwards the packets of existing connections to the previously active load balancer. The
 * election rules are in `election.ts`.
 *
 * If `failover.hook` is set, the same election runs without keepalived, and the hook moves a floating
 * IP or updates DNS.
 */
export { releaseLeftoverVirtualIps, VirtualIpController } from './drivers/shared-addresses.ts'
export type { Election } from './election.ts'
export type { Health, HealthFacts } from './health.ts'
export { callHook } from './hook.ts'
export { HookFailover } from './hook-failover.ts'
export { GOSSIP_CLAIM_EVERY_MS, LocalBalancer, toJsonWithoutDurations } from './local-balancer.ts'
export { PortChecks } from './port-checks.ts'
export type { Report } from './report.ts'
export type { AddressSettings } from './schema.ts'
export type { PoolHosts } from './sides.ts'
export { type ClusterHost, type Probes, PartitionDetector } from './partition.ts'
export {
  type AddressProblem,
  type AddressStatus,
  type TrafficTakeover,
  type HookAlert,
  type Move,
  type MoveRefusal,
  MoveRefusedError,
  type HandoverBlocker,
  type VipRole,
  type SharedAddresses,
} from './status.ts'
export type { AddressFacts, WantedVip } from './view.ts'

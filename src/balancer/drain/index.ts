/**
 * Takes servers out of rotation, in agreement with all load balancers. A service is drained before it
 * stops, and an operator can drain a server or a host. Both kinds of drain respect a pool's
 * `min_servers`. An operator can also move a virtual IP, or put a whole pool into maintenance mode.
 */
export { askBalancersForVirtualIps } from './address-moves.ts'
export { AwaitedPools } from './awaited-pools.ts'
export { BalancerDrains } from './balancer-drains.ts'
export type { BalancerForDrains } from './pool-responses.ts'
export { createVirtualIpHandlers, drainCommands } from './commands.ts'
export { Drains } from './drains.ts'
export { summarizeVirtualIpUse } from './held-addresses.ts'
export { type ServiceDrainProgress, LeavingServices } from './leaving-services.ts'
export { Maintenance } from './maintenance.ts'
export { OperatorDrains } from './operator-drains.ts'
export { toListensEntries } from './unattended-balancers.ts'
export { POOL_CALL, type PoolResponse, TRAEFIK_CALL } from './queries.ts'

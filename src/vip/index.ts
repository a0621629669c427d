/**
 * vip: lets several balancers share an IP address. keepalived moves the address when its holder falls silent. All
 * other moves are planned, and break no connection: the new holder passes packets of old connections on to the old one.
 */
export { FailoverHook, type HookFailure } from './hook.ts'
export type { AddressSettings } from './schema.ts'
export { releaseLeftovers, Sharing } from './drivers/shared-addresses.ts'
export {
  type AddressProblem,
  type AddressStatus,
  type Move,
  type MoveRefusal,
  MoveRefusedError,
  type Obstacle,
  type Role,
  type SharedAddresses,
  type Usefulness,
} from './status.ts'
export type { Health } from './usefulness.ts'

/**
 * A load balancer that is drained or leaves the cluster must hand over its virtual IPs. This file
 * checks whether they can be moved, and reports the progress of the move.
 */
import type { DrainReport } from '../../cluster/api/index.ts'
import type { AddressStatus, MoveRefusal, SharedAddresses } from '../vip/index.ts'
import { addressSentence } from '../vip/sentences.ts'

/** The virtual IPs and connections that a load balancer still has. */
export type AddressUse = NonNullable<DrainReport['addresses']>

/** The methods of `SharedAddresses` that drains use. */
export type AddressesForDrains = Pick<SharedAddresses, 'status' | 'checkMove'>

/**
 * Counts the virtual IPs that a load balancer holds, and the connections that it is still draining.
 * @returns Undefined if the load balancer isn't configured with any virtual IP.
 */
export function summarizeVirtualIpUse(
  addresses: readonly AddressStatus[],
  balancer: string,
): AddressUse | undefined {
  const parts = addresses.flatMap(({ balancers }) => balancers.filter(({ name }) => name === balancer))
  if (parts.length === 0) return undefined
  const draining = parts.filter(({ isDraining }) => isDraining)
  const isCounted = draining.every(({ connections }) => connections !== undefined)
  const ages = draining.flatMap(({ oldestMs }) => oldestMs ?? [])
  return {
    held: addresses.filter(({ active, movingTo }) => [...active, movingTo].includes(balancer)).length,
    connections: isCounted
      ? draining.reduce((sum, part) => sum + (part.connections ?? 0), 0)
      : undefined,
    oldestMs: ages.length === 0 ? undefined : Math.max(...ages),
  }
}

/**
 * Returns the most serious reason why this load balancer cannot safely hand over its virtual IPs, or
 * undefined if it can.
 */
export function findVirtualIpMoveRefusal(
  addresses: AddressesForDrains,
  node: string,
): MoveRefusal | undefined {
  const refusals = addresses
    .status()
    .filter(({ active }) => active.includes(node))
    .map(({ ip }) => addresses.checkMove({ ip, isForced: false }))
    .filter(checked => 'code' in checked)
    .filter(({ code }) => code !== 'move-running') // a drain or stop simply waits for a running move
  return refusals.find(({ code }) => code !== 'move-breaks') ?? refusals[0]
}

/**
 * Returns the message that explains why a load balancer can't be drained or leave the cluster.
 * @param yes The `--yes` option, with which the operator accepts that moving the virtual IP breaks
 *   connections. It doesn't override any other refusal.
 * @returns Undefined if the drain or leave may continue.
 */
export function moveRefusalText(refusal: MoveRefusal | undefined, yes = false): string | undefined {
  if (refusal === undefined || (yes && refusal.code === 'move-breaks')) return undefined
  const option = refusal.code === 'move-breaks' ? '--yes' : '--force --reason "why"'
  return `${addressSentence(refusal)}; to continue anyway: ${option}`
}

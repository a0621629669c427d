/**
 * A balancer that is drained or leaves must hand over its shared addresses. This file checks whether the
 * move is possible, and reports its progress.
 */
import type { DrainReport } from '../../cluster/api/index.ts'
import type { AddressStatus, MoveRefusal, SharedAddresses } from '../vip/index.ts'
import { addressSentence } from '../vip/sentences.ts'

/** The addresses and the connections that a balancer still has. */
export type AddressUse = NonNullable<DrainReport['addresses']>

/** The methods of `SharedAddresses` that drains use. */
export type AddressesForDrains = Pick<SharedAddresses, 'status' | 'checkMove'>

/**
 * Counts the shared addresses that a balancer holds, and the connections that it is still draining.
 * @returns undefined if the balancer shares no address
 */
export function addressUseOf(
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

/** Finds the worst reason why this balancer cannot hand over its addresses safely. */
export function findMoveRefusal(addresses: AddressesForDrains, node: string): MoveRefusal | undefined {
  const refusals = addresses
    .status()
    .filter(({ active }) => active.includes(node))
    .map(({ ip }) => addresses.checkMove({ ip, isForced: false }))
    .filter(checked => 'code' in checked)
    .filter(({ code }) => code !== 'move-running') // a drain and a stop wait for that move
  return refusals.find(({ code }) => code !== 'move-breaks') ?? refusals[0]
}

/**
 * Returns the text that explains why a drain or a leave is refused.
 * @param yes the option `--yes`: the operator accepts that moving the address breaks connections. It
 * overrides no other refusal
 * @returns undefined if the drain or leave may continue
 */
export function moveRefusalText(refusal: MoveRefusal | undefined, yes = false): string | undefined {
  if (refusal === undefined || (yes && refusal.code === 'move-breaks')) return undefined
  const option = refusal.code === 'move-breaks' ? '--yes' : '--force --reason "why"'
  return `${addressSentence(refusal)}; to continue anyway: ${option}`
}

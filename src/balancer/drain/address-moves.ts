/** Shows the shared addresses on any host, and lets operators move them. */
import {
  type AddressList,
  type AddressMoved,
  KeyNeededError,
  NotFoundError,
  RefusedError,
  type RequestOf,
} from '../../cluster/api/index.ts'
import { messageOf } from '../../base/tools/index.ts'
import { otherBalancers } from '../../cluster/tags/index.ts'
import type { Peers } from '../../cluster/peers/index.ts'
import type { Serf } from '../../gossip/serf/index.ts'
import { type MoveRefusal, MoveRefusedError, type SharedAddresses } from '../vip/index.ts'
import { addressSentence } from '../vip/sentences.ts'

/**
 * The limit of balancers that are asked for the shared addresses. Each balancer knows all addresses, but
 * asking only one is not enough: it may be dead, or share no address.
 */
const BALANCERS_ASKED_MAX = 4

/**
 * Asks balancers for the shared addresses.
 * @throws NotFoundError if no balancer has returned an address, and at least one has not answered
 */
export async function askForAddresses(serf: Serf, peers: Peers): Promise<AddressList> {
  const failures: string[] = []
  const asking = otherBalancers(serf)
    .slice(0, BALANCERS_ASKED_MAX)
    .map(async node => {
      const list = await peers.ask(node, 'GET /v1/addresses', {}).catch((failure: unknown) => {
        // Without a cluster key, nobody can be asked, and nobody shares an address.
        if (!(failure instanceof KeyNeededError)) failures.push(messageOf(failure))
      })
      if (!list?.addresses.length) throw new NotFoundError(`${node} did not report any virtual IP`)
      return list
    })
  const first = await Promise.any(asking).catch(() => undefined)
  if (first !== undefined || failures.length === 0) return first ?? { addresses: [] }
  throw new NotFoundError(`cannot get the list of virtual IPs from the load balancers: ${failures[0]}`)
}

/**
 * Hands over an address that this balancer holds, or runs the hook if `to` is this balancer.
 * @throws NotFoundError, RefusedError. The address has not moved then
 */
export async function moveAddress(
  node: string,
  addresses: SharedAddresses | undefined,
  { address: ip, to, yes = false, 'dry-run': isDryRun }: RequestOf<'POST /v1/move-address'>,
): Promise<AddressMoved> {
  const status = addresses?.status().find(shared => shared.ip === ip)
  if (addresses === undefined || status === undefined)
    throw new NotFoundError(`${node} is not configured with the virtual IP ${ip}; see balancer.address`)
  const request = { ip, to, isForced: yes }
  const checked = addresses.checkMove(request)
  if ('code' in checked) throw toRefusedError(checked)
  if (isDryRun) return { ip, from: node, ...checked }
  const moved = await addresses.move(request).catch((failure: unknown) => {
    throw failure instanceof MoveRefusedError ? toRefusedError(failure.refusal) : failure
  })
  return { ip, from: node, to: moved.to, left: moved.left }
}

function toRefusedError(refusal: MoveRefusal): RefusedError {
  const canBeForced = ['move-breaks', 'move-to-worse', 'move-running'].includes(refusal.code)
  const hint = canBeForced ? '; to move it anyway, add --yes' : ''
  return new RefusedError(`${refusal.ip} was not moved: ${addressSentence(refusal)}${hint}`, refusal)
}

/** Lists the virtual IPs from any host, and lets operators move them. */
import {
  type AddressList,
  type AddressMoved,
  KeyNeededError,
  NotFoundError,
  RefusedError,
  type RequestOf,
} from '../../cluster/api/index.ts'
import { messageOf } from '../../base/tools/index.ts'
import { listOtherBalancers } from '../../cluster/tags/index.ts'
import type { Peers } from '../../cluster/peers/index.ts'
import type { Serf } from '../../gossip/serf/index.ts'
import { type MoveRefusal, MoveRefusedError, type SharedAddresses } from '../vip/index.ts'
import { addressSentence } from '../vip/sentences.ts'

/**
 * The maximum number of load balancers to ask for the virtual IPs. Every load balancer knows all the
 * virtual IPs, but asking only one isn't enough, because it may be down or have no virtual IP
 * configured.
 */
const BALANCERS_ASKED_MAX = 4

/**
 * Asks the other load balancers for the virtual IPs, and returns the first list that isn't empty.
 * @throws NotFoundError if no load balancer returned a virtual IP and at least one didn't respond.
 */
export async function askBalancersForVirtualIps(serf: Serf, peers: Peers): Promise<AddressList> {
  const failures: string[] = []
  const requests = listOtherBalancers(serf)
    .slice(0, BALANCERS_ASKED_MAX)
    .map(async node => {
      const list = await peers.ask(node, 'GET /v1/addresses', {}).catch((failure: unknown) => {
        // A missing cluster key is not a failure. Without the key, agents can't send requests to each
        // other and can't share a virtual IP.
        if (!(failure instanceof KeyNeededError)) failures.push(messageOf(failure))
      })
      if (!list?.addresses.length) throw new NotFoundError(`${node} did not report any virtual IP`)
      return list
    })
  const first = await Promise.any(requests).catch(() => undefined)
  if (first !== undefined || failures.length === 0) return first ?? { addresses: [] }
  throw new NotFoundError(`cannot get the list of virtual IPs from the load balancers: ${failures[0]}`)
}

/**
 * Moves a virtual IP from this load balancer to another one. If `to` is this load balancer, runs the
 * failover hook instead.
 * @throws NotFoundError or RefusedError, in which case the virtual IP was not moved.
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

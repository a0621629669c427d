/**
 * Finds the shared addresses and their problems for `muster why`, when it is asked about such an address
 * or about one of its balancers.
 */
import type { AddressReport } from '../../../cluster/api/index.ts'
import { ipFromBytes, ipToBytes } from '../../../base/tools/index.ts'
import type { AddressProblem } from '../../../balancer/vip/index.ts'
import type { Facts, RaisedAlert } from './facts.ts'

/**
 * Returns the shared addresses that match the search term, by their IP address or by the name of one of
 * their balancers. Returns all addresses if there is no search term.
 */
export function addressesIn({ addresses, searchTerm }: Facts): readonly AddressReport[] {
  if (searchTerm === undefined) return addresses
  const bytes = ipToBytes(searchTerm)
  return addresses.filter(
    ({ ip, balancers }) =>
      (bytes !== undefined && ip === ipFromBytes(bytes)) ||
      balancers.some(({ name }) => name === searchTerm),
  )
}

/** Returns the problems that concern an address. A node that is not a balancer sees only the number of active balancers. */
export function problemsOf({ ip, active }: AddressReport, facts: Facts): AddressProblem[] {
  const known = facts.raised.filter(isAddressAlert)
  if (facts.balancer !== undefined)
    return known.filter(problem => !('ip' in problem) || problem.ip === ip)
  if (active.length === 0) return [{ code: 'vip-none-active', ip }]
  return active.length === 1 ? [] : [{ code: 'vip-two-active', ip, active, agoMs: 0 }]
}

export function isAddressAlert(raised: RaisedAlert): raised is AddressProblem {
  return raised.code.startsWith('vip-')
}

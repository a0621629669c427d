/**
 * Finds the virtual IPs and their problems when `muster why` is asked about a virtual IP or about one
 * of its load balancers.
 */
import type { AddressReport } from '../../../cluster/api/index.ts'
import { ipFromBytes, ipToBytes } from '../../../base/tools/index.ts'
import type { AddressProblem } from '../../../balancer/vip/index.ts'
import type { Facts, RaisedAlert } from './facts.ts'

/**
 * Returns the virtual IPs that match the search term, either by address or by the name of one of their
 * load balancers. Returns all virtual IPs if there is no search term.
 */
export function findMatchingVirtualIps({ addresses, searchTerm }: Facts): readonly AddressReport[] {
  if (searchTerm === undefined) return addresses
  const bytes = ipToBytes(searchTerm)
  return addresses.filter(
    ({ ip, balancers }) =>
      (bytes !== undefined && ip === ipFromBytes(bytes)) ||
      balancers.some(({ name }) => name === searchTerm),
  )
}

/**
 * Returns the problems that affect a virtual IP. A host that is not a load balancer can only detect
 * that no load balancer is active, or that several are.
 */
export function findVirtualIpProblems({ ip, active }: AddressReport, facts: Facts): AddressProblem[] {
  const addressAlerts = facts.raised.filter(isAddressAlert)
  if (facts.balancer !== undefined)
    return addressAlerts.filter(problem => !('ip' in problem) || problem.ip === ip)
  if (active.length === 0) return [{ code: 'vip-none-active', ip }]
  return active.length === 1 ? [] : [{ code: 'vip-two-active', ip, active, agoMs: 0 }]
}

export function isAddressAlert(raised: RaisedAlert): raised is AddressProblem {
  return raised.code.startsWith('vip-')
}

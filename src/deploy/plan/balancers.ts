/**
 * Decides which of an application's hosts are load balancers, and whether to trust a host that claims
 * to be one. This file does no I/O.
 */
import { type ApplicationSpec, toHostLabel } from '../../application/index.ts'
import { type HostFacts, ipsOf, type Member, filterMembers } from './facts.ts'
import type { History } from './history.ts'
import type { RuleResults } from './steps.ts'

/**
 * The default number of load balancers. Two are enough to survive the failure of one, and more would
 * only put the TLS keys on more hosts.
 */
const BALANCERS_DEFAULT = 2

/**
 * Returns the SSH destinations of the hosts that should be load balancers: the `balancers` setting of
 * `muster.yaml`, or by default the first two hosts.
 */
export function listDesiredBalancers({
  balancers,
  hosts,
}: Pick<ApplicationSpec, 'balancers' | 'hosts'>): readonly string[] {
  return balancers ?? hosts.slice(0, BALANCERS_DEFAULT).map(({ destination }) => destination)
}

/**
 * Returns the SSH destinations of the hosts that were load balancers in the last release. Returns
 * undefined if no load balancer has a record of that release.
 */
export function findFormerBalancers(
  history: History,
  members: readonly Member[],
  { hosts }: ApplicationSpec,
): string[] | undefined {
  const [last] = history.releases
  if (!last?.isTrusted) return undefined
  const findIp = (label: string) =>
    last.ips[label] ?? members.find(member => member.label === label)?.agent.ip ?? ''
  return hosts
    .map(({ destination }) => destination)
    .filter(destination => last.balancers.includes(findIp(toHostLabel(destination))))
}

/**
 * Yields a finding for each host that claims to be a load balancer without proof. A compromised host
 * could make that claim in order to receive secrets. The claim is therefore only accepted if
 * `muster.yaml` designates the host as a load balancer, or if a designated load balancer confirms it.
 */
export function* checkBalancerClaims(
  found: readonly HostFacts[],
  application: ApplicationSpec,
): RuleResults {
  const members = filterMembers(found)
  const named = members.filter(({ destination }) =>
    listDesiredBalancers(application).includes(destination),
  )
  for (const claimant of members.filter(isRunningBalancer))
    if (!named.some(other => confirmsBalancerRole(other, claimant)))
      yield { code: 'false-balancer', host: claimant.label }
}

/**
 * Returns true if the given host confirms that `claimant` is a load balancer. A host confirms this if
 * it has the same balancer key as `claimant`, or has a release that lists `claimant` as a load
 * balancer. A host always confirms its own claim.
 */
export function confirmsBalancerRole(
  { label, agent }: Pick<Member, 'label' | 'agent'>,
  claimant: Pick<Member, 'label' | 'agent'>,
): boolean {
  const { balancerKey } = claimant.agent
  return (
    label === claimant.label ||
    (balancerKey !== undefined && agent.balancerKey === balancerKey) ||
    // Look the claimant up by label, because a host can lie about its address but not about its label.
    agent.applications.some(({ hosts, balancers }) => balancers.includes(hosts[claimant.label] ?? ''))
  )
}

/**
 * Returns the `balancers` setting that a new `muster.yaml` needs in order to keep a running cluster's
 * load balancers. Returns undefined if the default is sufficient.
 */
export function findBalancersToKeep(
  hosts: ApplicationSpec['hosts'],
  members: readonly Pick<Member, 'destination' | 'label' | 'agent'>[],
): string[] | undefined {
  const defaults = listDesiredBalancers({ hosts, balancers: undefined })
  const trusted = members.filter(({ destination }) => defaults.includes(destination))
  const running = members
    .filter(
      member => member.agent.isBalancer && trusted.some(other => confirmsBalancerRole(other, member)),
    )
    .map(({ destination }) => destination)
  const known = trusted.find(({ agent }) => agent.isBalancer)?.agent.members ?? []
  const count = known.filter(({ isBalancer, status }) => isBalancer && status === 'alive').length
  // A new host may become the second load balancer, but a running host must not change its role unless
  // the user asks for it.
  const changesRole = (host: string) =>
    !running.includes(host) &&
    (count >= BALANCERS_DEFAULT || members.some(({ destination }) => destination === host))
  const isDefault = !defaults.some(changesRole) && running.every(host => defaults.includes(host))
  return isDefault || running.length === 0 ? undefined : running
}

/** Returns the cluster's load balancers that are not among the hosts of this deploy. */
export function listOtherBalancers(found: readonly HostFacts[]) {
  const agents = found.flatMap(({ muster }) => muster?.agent ?? [])
  return ((agents.find(({ isBalancer }) => isBalancer) ?? agents[0])?.members ?? []).filter(
    ({ name, ip, isBalancer }) =>
      isBalancer &&
      !agents.some(({ node }) => node === name) &&
      !found.some(
        host =>
          ipsOf(host).includes(ip) ||
          (!host.muster?.agent &&
            agents.some(({ releases }) => releases[0]?.hosts?.[host.label] === ip)),
      ),
  )
}

export function isRunningBalancer({ muster }: Pick<HostFacts, 'muster'>): boolean {
  return muster?.agent?.isBalancer === true
}

/** Decides which hosts of an application are load balancers, and whose reports count. Pure. */
import { type ApplicationSpec, labelOf } from '../../application/index.ts'
import { type HostFacts, ipsOf, type Member, membersOf } from './facts.ts'
import type { History } from './history.ts'
import type { Findings } from './steps.ts'

/** With two, one can fail. More would only spread the TLS keys. */
const BALANCERS_DEFAULT = 2

/** Returns the destinations of the hosts that `muster.yaml` wants as load balancers: `balancers`, or else the first two. */
export function balancersOf({
  balancers,
  hosts,
}: Pick<ApplicationSpec, 'balancers' | 'hosts'>): readonly string[] {
  return balancers ?? hosts.slice(0, BALANCERS_DEFAULT).map(({ destination }) => destination)
}

/** Returns the destinations of the hosts that the last release wanted as load balancers. Undefined if no load balancer has one. */
export function findFormerBalancers(
  history: History,
  members: readonly Member[],
  { hosts }: ApplicationSpec,
): string[] | undefined {
  const [last] = history.releases
  if (!last?.isTrusted) return undefined
  const ipOf = (label: string) =>
    last.ips[label] ?? members.find(member => member.label === label)?.agent.ip ?? ''
  return hosts
    .map(({ destination }) => destination)
    .filter(destination => last.balancers.includes(ipOf(labelOf(destination))))
}

/**
 * Checks the hosts that say that they are load balancers. Any host can say that, and would then get secrets. So
 * `muster.yaml` must name it, or a named host must vouch for it.
 */
export function* checkBalancerClaims(
  found: readonly HostFacts[],
  application: ApplicationSpec,
): Findings {
  const members = membersOf(found)
  const named = members.filter(({ destination }) => balancersOf(application).includes(destination))
  for (const claimant of members.filter(isRunningBalancer))
    if (!named.some(other => vouchesFor(other, claimant)))
      yield { code: 'false-balancer', host: claimant.label }
}

/** True if a host has the same balancer key as another, or has a release in which that one is a load balancer. */
export function vouchesFor(
  { label, agent }: Pick<Member, 'label' | 'agent'>,
  claimant: Pick<Member, 'label' | 'agent'>,
): boolean {
  const { balancerKey } = claimant.agent
  return (
    label === claimant.label ||
    (balancerKey !== undefined && agent.balancerKey === balancerKey) ||
    // A host can claim any address, but no label.
    agent.applications.some(({ hosts, balancers }) => balancers.includes(hosts[claimant.label] ?? ''))
  )
}

/** Returns the value of `balancers` that a new `muster.yaml` needs to keep the load balancers of a running cluster, if it needs one. */
export function findBalancersToKeep(
  hosts: ApplicationSpec['hosts'],
  members: readonly Pick<Member, 'destination' | 'label' | 'agent'>[],
): string[] | undefined {
  const defaults = balancersOf({ hosts, balancers: undefined })
  const trusted = members.filter(({ destination }) => defaults.includes(destination))
  const running = members
    .filter(member => member.agent.isBalancer && trusted.some(other => vouchesFor(other, member)))
    .map(({ destination }) => destination)
  const known = trusted.find(({ agent }) => agent.isBalancer)?.agent.members ?? []
  const count = known.filter(({ isBalancer, status }) => isBalancer && status === 'alive').length
  // A new host may become the second load balancer, but no running host changes its role unasked.
  const changesRole = (host: string) =>
    !running.includes(host) &&
    (count >= BALANCERS_DEFAULT || members.some(({ destination }) => destination === host))
  const isDefault = !defaults.some(changesRole) && running.every(host => defaults.includes(host))
  return isDefault || running.length === 0 ? undefined : running
}

/** Returns the members that are balancers, and that this deploy does not reach. */
export function otherBalancersOf(found: readonly HostFacts[]) {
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

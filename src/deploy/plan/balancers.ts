/** Decides which hosts of an application are balancers, and whose word counts. Pure. */
import type { ApplicationSpec } from '../../application/index.ts'
import { type HostFacts, ipsOf, type Member, membersOf } from './facts.ts'
import type { Findings } from './steps.ts'

/** With two, one can die. More would only spread the TLS keys. */
export const BALANCERS_DEFAULT = 2

/**
 * Checks the hosts that say that they are balancers. Any host can say that, and would then get secrets. So a
 * balancer must be named, or have the key of one that is. Without `balancers`, the first one counts as named if it is
 * among the first hosts of the file, which become the balancers by default.
 */
export function* checkBalancerClaims(
  found: readonly HostFacts[],
  { balancers, hosts: inFile }: ApplicationSpec,
): Findings {
  const members = membersOf(found)
  const claimants = members.filter(isRunningBalancer)
  const defaults = inFile.slice(0, BALANCERS_DEFAULT).map(({ destination }) => destination)
  const named = balancers
    ? members.filter(({ destination }) => balancers.includes(destination))
    : claimants.filter(({ destination }) => defaults.includes(destination)).slice(0, 1)
  for (const {
    label: host,
    agent: { balancerKey },
  } of claimants) {
    const vouches = ({ label, agent }: Member) =>
      label === host ||
      (balancerKey !== undefined && agent.balancerKey === balancerKey) ||
      // The file moves the balancer to a host that was a plain one beside it. A host can claim any address, but no label.
      (balancers !== undefined &&
        agent.applications.some(({ hosts, balancers: ips }) => ips.includes(hosts[host] ?? '')))
    if (!named.some(vouches))
      yield { code: 'false-balancer', host, trusted: balancers ? undefined : named[0]?.label }
  }
}

/**
 * Returns the destinations of the hosts that the application wants as balancers. By default, those are the present
 * ones, and then the first hosts until the cluster has two.
 * @param isSkipping true if a balancer that is down may come back
 */
export function chooseBalancers(
  found: readonly HostFacts[],
  { balancers }: ApplicationSpec,
  isSkipping: boolean,
): readonly string[] {
  if (balancers !== undefined) return balancers
  const present = found.filter(isRunningBalancer)
  const others = otherBalancersOf(found)
  const isAlive = ({ status }: (typeof others)[number]) => status === 'alive'
  // A new balancer needs the key of the others.
  const lacksKey = present.length > 0 ? !present[0]?.muster?.agent?.balancerKey : others.some(isAlive)
  const count = present.length + others.filter(other => isSkipping || isAlive(other)).length
  const missing = lacksKey ? 0 : Math.max(BALANCERS_DEFAULT - count, present.length === 0 ? 1 : 0)
  const plain = found.filter(host => !present.includes(host))
  const able = plain.filter(
    host => !webServerOn(host) && (!host.muster?.agent || host.system.has.includes('configuration')),
  )
  // If no host can be one, the first says why.
  const added = able.length + present.length === 0 ? plain.slice(0, 1) : able
  return [...present, ...added.slice(0, missing)].map(({ destination }) => destination)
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

/** Returns the program that has a port of HTTP or HTTPS on a host. */
export function webServerOn({ system }: HostFacts) {
  return [80, 443].flatMap(wanted => system.listeners.filter(({ port }) => port === wanted))[0]
}

export function isRunningBalancer({ muster }: HostFacts): boolean {
  return muster?.agent?.isBalancer === true
}

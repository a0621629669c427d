/** The rules for adding, keeping and removing an application's load balancers. */
import type { ApplicationSpec } from '../../application/index.ts'
import { listPublicDomains } from '../../balancer/haproxy/index.ts'
import { DEFAULTS } from '../../init/index.ts'
import { findFormerBalancers, isRunningBalancer, listOtherBalancers } from './balancers.ts'
import { isConsentGiven, computeConsentToken } from './consent.ts'
import type { HostFacts, Member } from './facts.ts'
import { listHostIpsInActiveRelease, listHostsWithRoles, type Site } from './site.ts'
import type { RuleResults } from './steps.ts'

export function* checkRoles(
  site: Pick<
    Site,
    'intent' | 'application' | 'hosts' | 'members' | 'trustedMembers' | 'named' | 'history'
  >,
): RuleResults {
  const { hosts, trustedMembers } = site
  yield* checkDefaultBalancers(site)
  yield* checkBalancerPortIsFree(site)
  // Report a live load balancer that has this application's routes but isn't part of this deploy. It
  // would keep serving the old routes, for example without a newly added password.
  const known = [...listHostsWithRoles(site).map(({ ip }) => ip), ...listHostIpsInActiveRelease(site)]
  for (const { name, status, ip } of listOtherBalancers(hosts))
    if (
      status === 'alive' &&
      !known.includes(ip) &&
      trustedMembers[0]?.agent.withApplication.includes(name)
    )
      yield { code: 'balancer-left-out', node: name }
}

/**
 * Asks for confirmation if the default choice of load balancers has changed. DNS resolves to the load
 * balancers and they hold the TLS keys, so reordering `hosts` must not change them silently.
 */
function* checkDefaultBalancers(
  site: Pick<Site, 'intent' | 'application' | 'members' | 'named' | 'history'>,
): RuleResults {
  const { application, history, members, named: to } = site
  const running = members.filter(isRunningBalancer).map(({ destination }) => destination)
  const from = findFormerBalancers(history, members, application) ?? running
  if (application.balancers !== undefined || from.every(host => to.includes(host))) return
  const token = computeConsentToken(site, 'balancers-change', to)
  if (!isConsentGiven(site, token)) yield { code: 'balancers-change', from, to, token }
}

/**
 * Refuses to make a host a load balancer while another program is listening on the port that it needs.
 */
function* checkBalancerPortIsFree({
  application,
  hosts,
  named,
}: Pick<Site, 'application' | 'hosts' | 'named'>): RuleResults {
  const port = Number(/(\d+)(?: |$)/.exec(resolveListenAddress(application))?.[1])
  // HAProxy outlives its agent, so the listener on a host whose agent is down may be Muster's own.
  const isAgentDown = ({ muster, system }: HostFacts) =>
    muster?.agent === undefined && system.has.includes('configuration')
  const findListener = (host: HostFacts) =>
    isRunningBalancer(host) || isAgentDown(host)
      ? undefined
      : host.system.listeners.find(each => each.port === port)
  const free = hosts.filter(host => !findListener(host)).map(({ destination }) => destination)
  for (const host of hosts.filter(({ destination }) => named.includes(destination))) {
    const holder = findListener(host)
    if (holder)
      yield { code: 'port-taken', host: host.label, ...holder, free: free.slice(0, named.length) }
  }
}

/**
 * Plans to remove the load balancer role from each host that no application lists as a load balancer
 * any more.
 */
export function* planDemotions(
  site: Pick<Site, 'facts' | 'application' | 'hosts' | 'members' | 'named'>,
): RuleResults {
  const { hosts, members, named, application } = site
  const others = members
    .flatMap(({ agent }) => (agent.isBalancer ? agent.applications : []))
    .filter(({ name }) => name !== application.name)
  const hasNamed = hosts.some(({ destination }) => named.includes(destination))
  for (const member of listUnwantedBalancers(site)) {
    const { label: host, agent } = member
    const users = others.filter(({ balancers }) => balancers.includes(agent.ip)).map(({ name }) => name)
    const domain = listDomainsWithoutFailover(member).find(name => resolvesTo(site, name, member))
    if (!hasNamed) yield { code: 'stays-last-balancer', host }
    else if (users.length > 0)
      yield { code: 'stays-balancer-for', host, applications: [...new Set(users)] }
    else if (domain !== undefined) yield { code: 'stays-balancer-in-dns', host, domain }
    else yield { kind: 'demote', host }
  }
}

export function listDomainsToResolve(site: Pick<Site, 'members' | 'named'>): string[] {
  return [...new Set(listUnwantedBalancers(site).flatMap(listDomainsWithoutFailover))]
}

export function listSiteDomains({ services }: ApplicationSpec): string[] {
  return listPublicDomains(Object.fromEntries(services.map(({ name, domains }) => [name, { domains }])))
}

/** Returns the address on which a new load balancer listens for HTTP requests. */
export function resolveListenAddress({ sections }: ApplicationSpec): string {
  return [sections.balancer?.frontends?.http?.bind ?? []].flat().map(String)[0] ?? DEFAULTS.listen
}

function listUnwantedBalancers({ members, named }: Pick<Site, 'members' | 'named'>): Member[] {
  return members.filter(({ agent, destination }) => agent.isBalancer && !named.includes(destination))
}

/**
 * Returns the domains that would keep resolving to this load balancer if it were removed, because it
 * has no failover hook to update their DNS records. The list is empty if it has a hook.
 */
function listDomainsWithoutFailover({ agent }: Member): string[] {
  return agent.hasFailoverHook ? [] : agent.applications.flatMap(({ domains }) => domains)
}

function resolvesTo({ facts }: Pick<Site, 'facts'>, domain: string, { publicIps }: HostFacts): boolean {
  return facts.dns[domain]?.some(ip => publicIps.includes(ip)) === true
}

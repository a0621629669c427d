/** The rules about the balancers that an application has, lacks, or no longer needs. */
import type { ApplicationSpec } from '../../application/index.ts'
import { hostNamesOf } from '../../balancer/haproxy/index.ts'
import { DEFAULTS } from '../../init/index.ts'
import { BALANCERS_DEFAULT, isRunningBalancer, otherBalancersOf, webServerOn } from './balancers.ts'
import type { HostFacts, Member } from './facts.ts'
import { formerIpsOf, placedOf, type Site, willBalance } from './site.ts'
import type { Findings } from './steps.ts'

export function* checkRoles(site: Site): Findings {
  const { hosts, witnesses } = site
  for (const host of hosts.filter(each => !isRunningBalancer(each))) yield* checkPorts(site, host)
  // A balancer that another deploy has given this application's routes would keep them, also without a new password.
  const known = [...placedOf(site).map(({ ip }) => ip), ...formerIpsOf(site)]
  for (const { name, status, ip } of otherBalancersOf(hosts))
    if (status === 'alive' && !known.includes(ip) && witnesses[0]?.agent.withApplication.includes(name))
      yield { code: 'balancer-left-out', node: name }
}

/** A host on which another program has a port of the web cannot become a balancer. */
function* checkPorts(site: Site, found: HostFacts): Findings {
  const { application, named, history } = site
  const { label: host, system } = found
  const port = Number(/(\d+)(?: |$)/.exec(listenOf(application))?.[1])
  if (willBalance(site, found)) {
    const holder = system.listeners.find(listener => listener.port === port)
    if (holder !== undefined) yield { code: 'port-taken', host, ...holder, domain: undefined }
    return
  }
  const holder = webServerOn(found)
  if (holder === undefined || application.balancers !== undefined) return
  const domain = publicNamesOf(application).find(name => leadsTo(site, name, found))
  if (domain !== undefined && port === 80) yield { code: 'port-taken', host, ...holder, domain }
  else if (named.length < BALANCERS_DEFAULT && (!history.running || !found.muster?.agent))
    yield { code: 'no-balancer-here', host, ...holder }
}

/** Makes each balancer a plain host that no application names any more. */
export function* planDemotions(site: Site): Findings {
  const { hosts, members, named, application } = site
  const others = members
    .flatMap(({ agent }) => (agent.isBalancer ? agent.applications : []))
    .filter(({ name }) => name !== application.name)
  const hasNamed = hosts.some(({ destination }) => named.includes(destination))
  for (const member of unnamedBalancersOf(site)) {
    const { label: host, agent } = member
    const users = others.filter(({ balancers }) => balancers.includes(agent.ip)).map(({ name }) => name)
    const domain = fixedDomainsOf(member).find(name => leadsTo(site, name, member))
    if (!hasNamed) yield { code: 'stays-last-balancer', host }
    else if (users.length > 0)
      yield { code: 'stays-balancer-for', host, applications: [...new Set(users)] }
    else if (domain !== undefined) yield { code: 'stays-balancer-in-dns', host, domain }
    else yield { kind: 'demote', host }
  }
}

export function domainsToResolve(site: Site): string[] {
  const hasTakenPort = site.hosts.some(host => !isRunningBalancer(host) && webServerOn(host))
  const own = hasTakenPort ? publicNamesOf(site.application) : []
  return [...new Set([...own, ...unnamedBalancersOf(site).flatMap(fixedDomainsOf)])]
}

export function publicNamesOf({ services }: ApplicationSpec): string[] {
  return hostNamesOf(Object.fromEntries(services.map(({ name, domains }) => [name, { domains }])))
}

/** Returns the address at which a new balancer takes requests. */
export function listenOf({ sections }: ApplicationSpec): string {
  return [sections.balancer?.frontends?.http?.bind ?? []].flat().map(String)[0] ?? DEFAULTS.listen
}

function unnamedBalancersOf({ members, named }: Site): Member[] {
  return members.filter(({ agent, destination }) => agent.isBalancer && !named.includes(destination))
}

/** Returns the names whose records no hook would move away from a balancer. */
function fixedDomainsOf({ agent }: Member): string[] {
  return agent.hasFailoverHook ? [] : agent.applications.flatMap(({ domains }) => domains)
}

function leadsTo({ facts }: Site, domain: string, { publicIps }: HostFacts): boolean {
  return facts.dns[domain]?.some(ip => publicIps.includes(ip)) === true
}

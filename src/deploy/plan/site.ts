/** Defines `Site`, the view of the application and its hosts that all planning rules share. */
import { type ApplicationSpec, toHostLabel, type PlacedHost } from '../../application/index.ts'
import { listDesiredBalancers, findFormerBalancers, isRunningBalancer } from './balancers.ts'
import { type Facts, type HostFacts, type Intent, ipsOf, type Member, filterMembers } from './facts.ts'
import { History } from './history.ts'
import { type KnownVolume, mergeKnownVolumes } from './known-volumes.ts'
import type { Step, Transfer } from './steps.ts'

export interface Site {
  readonly intent: Intent
  readonly facts: Facts
  readonly application: ApplicationSpec
  readonly hosts: readonly HostFacts[]
  readonly members: readonly Member[]
  /**
   * The members whose reports about other hosts are trusted. These are the load balancers, or all
   * members if no load balancer has a release.
   */
  readonly trustedMembers: readonly Member[]
  /** The SSH destinations of the hosts that the application designates as load balancers. */
  readonly named: readonly string[]
  readonly history: History
  readonly volumes: readonly KnownVolume[]
  /** The steps that this command has completed. */
  readonly done: readonly Step[]
  /** The transfers of volume contents that the plan needs. Empty until `findTransfers` has run. */
  readonly transfers: readonly Transfer[]
}

export function buildSite(intent: Intent, facts: Facts, done: readonly Step[] = []): Site {
  const { application } = intent
  const { hosts } = facts
  // A rollback or restore ignores hosts that have never received a deploy, unless they are load
  // balancers.
  const needsRelease = intent.kind === 'rollback' || intent.kind === 'restore'
  const members = filterMembers(hosts).filter(
    ({ agent }) => !needsRelease || agent.isBalancer || agent.application.complete.length > 0,
  )
  const balancers = members.filter(({ agent }) => agent.isBalancer && agent.applications.length > 0)
  const trustedMembers = balancers.length > 0 ? balancers : members
  const history = new History(members, application)
  // If `muster.yaml` doesn't name the load balancers, every command except a deploy keeps the current
  // ones. Only a deploy changes roles, and it asks first if the change results from reordering `hosts`.
  const keepsRoles = intent.kind !== 'deploy' && application.balancers === undefined
  const former = keepsRoles ? findFormerBalancers(history, members, application) : undefined
  const named = former ?? listDesiredBalancers(application)
  return {
    intent,
    facts,
    application,
    hosts,
    members,
    trustedMembers,
    named,
    history,
    volumes: mergeKnownVolumes(filterMembers(hosts), application),
    done,
    transfers: [],
  }
}

/**
 * Returns true if a host will be a load balancer for this application. That includes every running load
 * balancer, because without the application's pools it would respond to the application's requests with
 * errors.
 */
export function willBeBalancer({ named }: Pick<Site, 'named'>, host: HostFacts): boolean {
  return isRunningBalancer(host) || named.includes(host.destination)
}

export function listNewHosts({ hosts }: Pick<Site, 'hosts'>): HostFacts[] {
  return hosts.filter(({ muster }) => muster?.agent === undefined)
}

/**
 * Returns a host's IP addresses, as recorded in the application's active release. If that release has
 * none for the host, returns the addresses that other applications have recorded for it.
 */
export function findHostIpsInReleases(
  { trustedMembers, application }: Pick<Site, 'application' | 'trustedMembers'>,
  label: string,
): string[] {
  const agents = trustedMembers
    .filter(host => host.agent.isBalancer || host.label !== label)
    .map(({ agent }) => agent)
  const own = agents.flatMap(({ releases }) => releases[0]?.hosts?.[label] ?? [])
  const others = agents
    .flatMap(({ applications }) => applications)
    .filter(({ name }) => name !== application.name)
  return own.length > 0 ? own : others.flatMap(({ hosts }) => hosts[label] ?? [])
}

/**
 * Returns every host in `muster.yaml` with its address and role. A skipped host keeps its recorded
 * address, so that the pools still accept it when it comes back.
 */
export function listHostsWithRoles(
  site: Pick<Site, 'application' | 'members' | 'trustedMembers' | 'named'>,
): PlacedHost[] {
  const { application, members, named } = site
  return application.hosts.map(({ destination }) => {
    const { agent, publicIps = [] } = members.find(member => member.destination === destination) ?? {}
    const {
      ip = findHostIpsInReleases(site, toHostLabel(destination))[0],
      stateDir = '',
      isBalancer = false,
    } = agent ?? {}
    return {
      destination,
      ip,
      stateDir,
      isBalancer,
      isNamed: named.includes(destination),
      publicIps,
    }
  })
}

/** Returns the IP addresses of the active release's hosts. */
export function listHostIpsInActiveRelease({ trustedMembers }: Pick<Site, 'trustedMembers'>): string[] {
  return [
    ...new Set(trustedMembers.flatMap(({ agent }) => Object.values(agent.releases[0]?.hosts ?? {}))),
  ]
}

/**
 * Returns the IP addresses of the hosts that are in the active release but no longer in `muster.yaml`.
 * The list is empty if any host is skipped.
 */
export function listRemovedHostIps(
  site: Pick<Site, 'intent' | 'application' | 'hosts' | 'members' | 'trustedMembers' | 'named'>,
): string[] {
  const inFile = [...listHostsWithRoles(site).map(({ ip }) => ip), ...site.hosts.flatMap(ipsOf)]
  return site.intent.skipped.length > 0
    ? []
    : listHostIpsInActiveRelease(site).filter(ip => !inFile.includes(ip))
}

export function listIpsWithStatus(
  { trustedMembers }: Pick<Site, 'trustedMembers'>,
  wanted: 'alive' | 'failed',
): string[] {
  const all = trustedMembers.flatMap(({ agent }) => agent.members)
  return all.filter(({ status }) => status === wanted).map(({ ip }) => ip)
}

/** Defines `Site`, the view of the application and its hosts that all planning rules share. */
import { type ApplicationSpec, labelOf, type PlacedHost } from '../../application/index.ts'
import { balancersOf, findFormerBalancers, isRunningBalancer } from './balancers.ts'
import { type Facts, type HostFacts, type Intent, ipsOf, type Member, membersOf } from './facts.ts'
import { History } from './history.ts'
import { type KnownVolume, knownVolumesOf } from './known-volumes.ts'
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
  readonly witnesses: readonly Member[]
  /** The SSH destinations of the hosts that the application designates as load balancers. */
  readonly named: readonly string[]
  readonly history: History
  readonly volumes: readonly KnownVolume[]
  /** The steps that this command has completed. */
  readonly done: readonly Step[]
  /** The transfers of volume contents that the plan needs. Empty until `findTransfers` has run. */
  readonly transfers: readonly Transfer[]
}

export function siteOf(intent: Intent, facts: Facts, done: readonly Step[] = []): Site {
  const { application } = intent
  const { hosts } = facts
  // A rollback or restore ignores hosts that have never received a deploy, unless they are load
  // balancers.
  const needsRelease = intent.kind === 'rollback' || intent.kind === 'restore'
  const members = membersOf(hosts).filter(
    ({ agent }) => !needsRelease || agent.isBalancer || agent.application.complete.length > 0,
  )
  const balancers = members.filter(({ agent }) => agent.isBalancer && agent.applications.length > 0)
  const witnesses = balancers.length > 0 ? balancers : members
  const history = new History(members, application)
  // Other commands keep the current load balancers. Only a deploy changes roles, and it asks first if
  // the change results from reordering `hosts`.
  const keepsRoles = intent.kind !== 'deploy' && application.balancers === undefined
  const former = keepsRoles ? findFormerBalancers(history, members, application) : undefined
  const named = former ?? balancersOf(application)
  return {
    intent,
    facts,
    application,
    hosts,
    members,
    witnesses,
    named,
    history,
    volumes: knownVolumesOf(membersOf(hosts), application),
    done,
    transfers: [],
  }
}

/**
 * Returns true if a host will be a load balancer for this application. That includes every running load
 * balancer, because without the application's pools it would respond to the application's requests with
 * errors.
 */
export function willBalance({ named }: Pick<Site, 'named'>, host: HostFacts): boolean {
  return isRunningBalancer(host) || named.includes(host.destination)
}

export function newHostsOf({ hosts }: Pick<Site, 'hosts'>): HostFacts[] {
  return hosts.filter(({ muster }) => muster?.agent === undefined)
}

/**
 * Returns the IP addresses that the active release records for a host. If there are none, it returns
 * those that the other applications record.
 */
export function releasedIpsOf(
  { witnesses, application }: Pick<Site, 'application' | 'witnesses'>,
  label: string,
): string[] {
  const agents = witnesses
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
export function placedOf(
  site: Pick<Site, 'application' | 'members' | 'witnesses' | 'named'>,
): PlacedHost[] {
  const { application, members, named } = site
  return application.hosts.map(({ destination }) => {
    const { agent, publicIps = [] } = members.find(member => member.destination === destination) ?? {}
    const {
      ip = releasedIpsOf(site, labelOf(destination))[0],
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
export function formerIpsOf({ witnesses }: Pick<Site, 'witnesses'>): string[] {
  return [...new Set(witnesses.flatMap(({ agent }) => Object.values(agent.releases[0]?.hosts ?? {})))]
}

/**
 * Returns the IP addresses of the hosts that are in the active release but no longer in `muster.yaml`.
 * The list is empty if any host is skipped.
 */
export function droppedIpsOf(
  site: Pick<Site, 'intent' | 'application' | 'hosts' | 'members' | 'witnesses' | 'named'>,
): string[] {
  const inFile = [...placedOf(site).map(({ ip }) => ip), ...site.hosts.flatMap(ipsOf)]
  return site.intent.skipped.length > 0 ? [] : formerIpsOf(site).filter(ip => !inFile.includes(ip))
}

export function ipsWithStatus(
  { witnesses }: Pick<Site, 'witnesses'>,
  wanted: 'alive' | 'failed',
): string[] {
  const all = witnesses.flatMap(({ agent }) => agent.members)
  return all.filter(({ status }) => status === wanted).map(({ ip }) => ip)
}

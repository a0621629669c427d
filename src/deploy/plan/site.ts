/** The facts that all rules of one plan share. */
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
  /** The members whose word about other hosts counts: the balancers. If none has a release any more, all members. */
  readonly witnesses: readonly Member[]
  /** The destinations of the hosts that the application wants as balancers. */
  readonly named: readonly string[]
  readonly history: History
  readonly volumes: readonly KnownVolume[]
  /** The steps that this command has completed. */
  readonly done: readonly Step[]
  /** Empty until `findTransfers` has run. */
  readonly transfers: readonly Transfer[]
}

export function siteOf(intent: Intent, facts: Facts, done: readonly Step[] = []): Site {
  const { application } = intent
  const { hosts } = facts
  // A rollback and a restore have nothing to do on a host that no deploy has reached.
  const needsRelease = intent.kind === 'rollback' || intent.kind === 'restore'
  const members = membersOf(hosts).filter(
    ({ agent }) => !needsRelease || agent.isBalancer || agent.application.complete.length > 0,
  )
  const balancers = members.filter(({ agent }) => agent.isBalancer && agent.applications.length > 0)
  const witnesses = balancers.length > 0 ? balancers : members
  const history = new History(members, application)
  // Only a deploy changes the roles, and it asks first if the order of `hosts` has changed them.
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

/** A host that is a balancer always gets the pools. Otherwise it would answer the application's requests with errors. */
export function willBalance({ named }: Pick<Site, 'named'>, host: HostFacts): boolean {
  return isRunningBalancer(host) || named.includes(host.destination)
}

export function newHostsOf({ hosts }: Pick<Site, 'hosts'>): HostFacts[] {
  return hosts.filter(({ muster }) => muster?.agent === undefined)
}

/** Returns the addresses that the active release has for a host, or else those of the other applications. */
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

/** Returns all hosts of the file. A skipped one keeps its address, so that its pools still allow it when it comes back. */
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

/** Returns the addresses of the hosts of the active release. */
export function formerIpsOf({ witnesses }: Pick<Site, 'witnesses'>): string[] {
  return [...new Set(witnesses.flatMap(({ agent }) => Object.values(agent.releases[0]?.hosts ?? {})))]
}

/** Returns the addresses of the hosts that the active release has, and the file has not. */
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

/** Plans the removal of the hosts that were deleted from `muster.yaml`. */
import { toHostLabel } from '../../application/index.ts'
import { isBackedUp } from '../../replicas/backups/index.ts'
import { getOffsiteLocation } from './backups.ts'
import { computeConsentToken, isConsentGiven } from './consent.ts'
import { type FormerHost, type HostFacts, ipsOf, labelsOf, type Member } from './facts.ts'
import { needsMusterInstall, planInstall } from './hosts.ts'
import { chooseBackupHost } from './secrets.ts'
import { listHostsWithRoles, type Site } from './site.ts'
import type { RuleResults } from './steps.ts'

/** The plan for removing one former host. */
interface Removal extends FormerHost {
  /** Undefined if the host can't be reached, or is another machine by now. */
  readonly reached: Member | undefined
  /** The other applications that use the host. */
  readonly users: readonly string[]
  /** True if the host leaves the cluster. */
  readonly retires: boolean
}

/**
 * Lists the cluster's members that have the application, but aren't in `muster.yaml`. The list is empty
 * if a host is skipped, because that host's address may be unknown.
 */
export function listFormerHosts(
  site: Pick<
    Site,
    'intent' | 'facts' | 'application' | 'hosts' | 'members' | 'trustedMembers' | 'named' | 'history'
  >,
): FormerHost[] {
  const { intent, hosts, trustedMembers, history, facts } = site
  const [{ agent: witness } = { agent: undefined }] = trustedMembers
  if (witness === undefined || intent.skipped.length > 0) return []
  const labels = site.application.hosts.map(({ destination }) => toHostLabel(destination))
  const ips = [...listHostsWithRoles(site).map(({ ip }) => ip), ...hosts.flatMap(ipsOf)]
  const recorded = [
    ...facts.former.map(({ label, ip }) => [label, ip] as const),
    ...history.releases.flatMap(past =>
      past.isTrusted || witness.isBalancer === false ? Object.entries(past.ips) : [],
    ),
  ]
  return witness.members.flatMap(({ name: node, ip, status }) => {
    const [label = ip] = recorded.find(([, each]) => each === ip) ?? []
    const isFormer =
      witness.withApplication.includes(node) && !ips.includes(ip) && !labels.includes(label)
    return isFormer ? { label, ip, node, isAlive: status === 'alive' } : []
  })
}

/** Returns the former hosts that this command makes leave the cluster. */
export function listRetiringHosts(site: Site): Removal[] {
  return listRemovals(site).filter(({ retires }) => retires)
}

export function* planHostRemovals(site: Site): RuleResults {
  const { intent } = site
  const all = listRemovals(site)
  const outdated = all.flatMap(({ found, ip }) => (found && isOutdated(site, found, ip) ? found : []))
  const removals = all.filter(
    ({ reached, retires, found }) => reached || retires || outdated.some(host => host === found),
  )
  for (const { label: host, problem, isAlive, users } of all.filter(each => !removals.includes(each)))
    yield { code: 'secrets-left', host, problem, isAlive, users }
  if (removals.length === 0) return
  const token = computeConsentToken(site, 'hosts-removed')
  if (intent.kind === 'deploy' && !isConsentGiven(site, token)) {
    const hosts = removals.map(({ label, found, users }) => ({
      label,
      isReached: found !== undefined,
      users,
    }))
    yield { code: 'hosts-removed', hosts, token }
  }
  for (const host of outdated) yield* planInstall(site, host, [], true)
  for (const removal of intent.kind === 'deploy' ? removals : []) {
    yield* checkDomains(site, removal)
    yield* planSecondCopies(site, removal)
  }
  for (const { label: host, reached, retires, users } of removals)
    if (reached) yield { kind: 'retire', host, stopsAgent: retires, users }
  const retiring = removals.filter(({ retires }) => retires)
  if (retiring.length === 0) return
  for (const { label: host, problem, reached } of retiring)
    if (!reached) yield { code: 'secrets-left', host, problem, isAlive: false, users: [] }
  yield* planExpulsion(site, retiring)
}

/** Lists the domains that must no longer resolve to a former host. */
export function listDomainsOfFormerHosts(site: Site): string[] {
  return listRemovals(site).flatMap(removal => listDomainsAtRisk(site, removal))
}

function listRemovals(site: Site): Removal[] {
  const { intent, facts, members, trustedMembers } = site
  if (intent.kind !== 'deploy' && intent.kind !== 'remove') return []
  const known = trustedMembers.flatMap(({ agent }) => agent.members)
  return listFormerHosts(site).map(host => {
    const former = { ...facts.former.find(({ ip }) => ip === host.ip), ...host }
    const { found, ip } = former
    const agent = found?.muster?.agent
    const isSame = agent?.ip === ip && agent.clusterKey === members[0]?.agent.clusterKey
    const reached = found && isSame ? { ...found, agent } : undefined
    const names = [
      ...known.flatMap(member => (member.ip === ip ? (member.applications ?? []) : [])),
      ...trustedMembers
        .flatMap(each => each.agent.applications)
        .flatMap(({ name, hosts }) => (Object.values(hosts).includes(ip) ? name : [])),
    ]
    const users = [
      ...new Set(names.filter(name => name !== intent.application.name)),
      ...(reached?.agent.hasOwnSettings ? ['its own configuration'] : []),
    ]
    // A host that is alive but can't be reached still has its keys, so it has to be stopped first.
    const retires =
      intent.kind === 'deploy' && users.length === 0 && (reached !== undefined || !host.isAlive)
    return { ...former, reached, users, retires }
  })
}

function isOutdated(site: Site, host: HostFacts, ip: string): boolean {
  return (
    ipsOf(host).includes(ip) &&
    host.system.has.includes('configuration') &&
    needsMusterInstall(site, host)
  )
}

/** A failover hook points the domains at another load balancer by itself. */
function listDomainsAtRisk({ application }: Site, { reached, retires }: Removal): string[] {
  if (!reached?.agent.isBalancer || (retires && reached.agent.hasFailoverHook)) return []
  return reached.agent.applications.flatMap(({ name, domains }) =>
    retires || name === application.name ? domains : [],
  )
}

function* checkDomains(site: Site, removal: Removal): RuleResults {
  const { label: host, reached } = removal
  const domain = listDomainsAtRisk(site, removal).find(name =>
    site.facts.dns[name]?.some(ip => reached?.publicIps.includes(ip)),
  )
  if (domain !== undefined) yield { code: 'removed-host-in-dns', host, domain }
}

/** Makes sure that each volume whose snapshots the host keeps gets a second copy somewhere else. */
function* planSecondCopies(site: Site, { label: former, reached }: Removal): RuleResults {
  const { application, members } = site
  for (const { name: volume, host, ip, isCurrent } of site.volumes) {
    const hasCopy = (holder: Member | undefined) =>
      holder?.agent.backups.snapshots.some(each => each.volume === volume && each.ip === ip)
    if (!isCurrent || !isBackedUp(volume, application.backup) || !labelsOf(members).includes(host))
      continue
    const to = chooseBackupHost(application, host)
    if (!hasCopy(reached)) continue
    if (to === undefined && !getOffsiteLocation(application))
      yield { code: 'removed-host-has-last-copy', host: former, volume }
    else yield { kind: 'second-copy', host, volume, to }
  }
}

/** Removes the hosts from the member list and the tunnel, and locks them out with a new key. */
function* planExpulsion(site: Site, retiring: readonly Removal[]): RuleResults {
  const { members, trustedMembers, facts } = site
  const nodes = retiring.map(({ node }) => node)
  const hosts = labelsOf(members)
  for (const { label: host, muster } of members) {
    const tunnel = muster?.network.tunnel
    // `planNetwork` has already dropped the hosts that are down.
    const peers =
      tunnel?.peers.filter(peer => !retiring.some(({ ip, isAlive }) => isAlive && ip === peer.ip)) ?? []
    if (tunnel && peers.length < tunnel.peers.length)
      yield { kind: 'drop-peers', host, input: { ...tunnel, peers } }
  }
  const unreached = (trustedMembers[0]?.agent.members ?? []).filter(
    ({ name, status }) =>
      status !== 'left' && !nodes.includes(name) && members.every(({ agent }) => agent.node !== name),
  )
  if (unreached.length > 0) yield { code: 'key-not-changed', nodes: unreached.map(({ name }) => name) }
  else yield { kind: 'new-key', hosts, input: facts.fresh.clusterKey }
  yield { kind: 'forget-members', hosts, nodes }
}

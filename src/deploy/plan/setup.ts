/**
 * Plans the steps that join the hosts into one cluster, with the programs and roles that the
 * application needs. None of these steps stops a service.
 */
import { NO_VOLUMES } from '../../replicas/applications/index.ts'
import { formatAddress } from '../../base/tools/index.ts'
import { GOSSIP_PORT } from '../../init/index.ts'
import type { Agent } from '../protocol/survey.ts'
import { listMissingBackupPackages } from './backups.ts'
import { chooseStaticSiteBuilder } from './builds.ts'
import { listOtherBalancers } from './balancers.ts'
import { type HostFacts, ipsOf, isPublic, labelsOf, type Member } from './facts.ts'
import { listRetiringHosts } from './former-hosts.ts'
import { listMissingPackages, needsMusterInstall, planInstall } from './hosts.ts'
import { planNetwork } from './network.ts'
import { resolveListenAddress } from './roles.ts'
import {
  listRemovedHostIps,
  listIpsWithStatus,
  listNewHosts,
  findHostIpsInReleases,
  type Site,
  willBeBalancer,
} from './site.ts'
import type { RuleResults } from './steps.ts'

/** The maximum number of other hosts in a host's `cluster.join`. */
const JOIN_COUNT = 3
/** The state directory that `muster init` configures for a new agent. */
export const NEW_STATE_DIR = '/var/lib/muster'

/**
 * Plans the installations, the network, the roles and the joining of new hosts.
 * @returns all hosts, as they will be after these steps
 */
export function* planSetup(site: Site): RuleResults<Member[]> {
  const { hosts, members, intent, application } = site
  if (intent.skipped.length > 0 && members.length === 0) yield { code: 'founding-with-skip' }
  for (const host of hosts)
    yield* planInstall(
      site,
      host,
      [
        ...listMissingPackages(
          host,
          willBeBalancer(site, host),
          application,
          host === chooseStaticSiteBuilder(site, hosts),
        ),
        ...listMissingBackupPackages(host, application),
      ],
      needsMusterInstall(site, host),
    )
  const ips = yield* planNetwork(site)
  yield* planJoinLists(site)
  const balancerKey = yield* planBalancerPromotions(site)
  const names = yield* planJoins(site, ips, balancerKey)
  const publicHosts = hosts.filter(host => [ips.get(host) ?? ipsOf(host)].flat().every(isPublic))
  if (hosts.length > 1 && publicHosts.length > 0 && (names.size > 0 || !site.history.running))
    yield { code: 'in-clear', hosts: labelsOf(publicHosts) }
  return hosts.map(host => {
    const agent =
      host.muster?.agent ?? predictJoinedAgent(application.name, names.get(host) ?? '', ips.get(host))
    return { ...host, agent: { ...agent, isBalancer: willBeBalancer(site, host) } }
  })
}

/** Guesses the state directory of a host whose agent can't report it. */
export function guessStateDir({ trustedMembers }: Pick<Site, 'trustedMembers'>): string {
  return trustedMembers[0]?.agent.stateDir ?? NEW_STATE_DIR
}

/** Returns the agent state that a host is expected to have right after it joins. */
export function predictJoinedAgent(application: string, node: string, ip = '0.0.0.0'): Agent {
  return {
    application: { name: application, complete: [], offers: [], isOutdated: false },
    node,
    ip,
    port: GOSSIP_PORT,
    isBalancer: false,
    stateDir: NEW_STATE_DIR,
    wallMs: 0,
    hasDatabase: false,
    volumes: NO_VOLUMES,
    otherVolumes: [],
    found: {},
    written: [],
    backups: { snapshots: [] },
    trees: [],
    stored: [],
    staged: [],
    applications: [],
    releases: [],
    joinList: [],
    members: [],
    withApplication: [],
  }
}

/**
 * Plans a new join list for each host whose list contains only lost hosts. Otherwise its agent would
 * wait for those hosts after every start, and report that it is alone.
 */
function* planJoinLists(site: Site): RuleResults {
  const lost = [
    ...listRemovedHostIps(site).filter(ip => !listIpsWithStatus(site, 'alive').includes(ip)),
    ...listRetiringHosts(site).map(({ ip }) => ip),
  ]
  for (const { label: host, agent } of site.members)
    if (agent.joinList.length > 0 && agent.joinList.every(ip => lost.includes(ip)))
      yield { kind: 'renew-join', host, input: { join: buildJoinList(site, host) } }
}

/**
 * Promotes the running hosts that should be load balancers, and gives all load balancers the same
 * balancer key.
 * @returns the balancer key, or undefined if no existing key is needed or available
 */
function* planBalancerPromotions(
  site: Pick<Site, 'facts' | 'application' | 'hosts' | 'members' | 'named'>,
): RuleResults<string | undefined> {
  const { members, facts, application } = site
  const wanted = members.filter(host => willBeBalancer(site, host))
  const agree = wanted.every(
    ({ agent }) => agent.isBalancer && agent.balancerKey === wanted[0]?.agent.balancerKey,
  )
  if (agree && !listNewHosts(site).some(host => willBeBalancer(site, host))) return undefined
  const existingKey = yield* findBalancerKey(site)
  if (agree) return existingKey
  const input = {
    balancerKey: existingKey ?? facts.fresh.balancerKey,
    listen: resolveListenAddress(application),
  }
  for (const { label: host, agent } of wanted)
    if (!agent.isBalancer || agent.balancerKey !== input.balancerKey)
      yield { kind: 'promote', host, wasBalancer: agent.isBalancer, input }
  return input.balancerKey
}

/**
 * Returns the existing balancer key, or undefined if no load balancer is left and a new key is needed.
 */
function* findBalancerKey({
  hosts,
  members,
  named,
}: Pick<Site, 'hosts' | 'members' | 'named'>): RuleResults<string | undefined> {
  const holders = members.filter(({ agent }) => agent.isBalancer && agent.balancerKey)
  const holder = holders.find(({ destination }) => named.includes(destination)) ?? holders[0]
  const other = listOtherBalancers(hosts).find(({ status }) => status === 'alive')
  if (holder === undefined && other !== undefined)
    yield { code: 'balancer-key-elsewhere', node: other.name }
  return holder?.agent.balancerKey
}

/**
 * Plans the steps that add the new hosts to the cluster. The keys come from an existing member, and are
 * only held in memory on the user's machine.
 * @returns the node name of each new member
 */
function* planJoins(
  site: Pick<Site, 'application' | 'hosts' | 'members' | 'trustedMembers' | 'named'>,
  ips: ReadonlyMap<HostFacts, string | undefined>,
  balancerKey: string | undefined,
): RuleResults<Map<HostFacts, string>> {
  const { members, application } = site
  const fresh = listNewHosts(site)
  const balances = (host: HostFacts) => willBeBalancer(site, host)
  const first = members.some(balances) ? undefined : fresh.find(balances)
  const names = new Map<HostFacts, string>()
  for (const host of new Set([first ?? [], fresh].flat())) {
    const bind = ips.get(host)
    const isBalancer = balances(host)
    const name = chooseNodeName(site, host, bind, [...names.values()])
    names.set(host, name)
    const input = {
      name,
      bind,
      balancer: isBalancer,
      listen: resolveListenAddress(application),
      join: buildJoinList(site, host.label),
      key: members[0]?.agent.clusterKey,
      balancerKey: isBalancer ? balancerKey : undefined,
    }
    yield {
      kind: host === first ? 'first-balancer' : 'join',
      host: host.label,
      name,
      isBalancer,
      input,
    }
  }
  return names
}

/**
 * Returns the addresses for a host's `cluster.join`. Load balancers come first, so that one of them
 * sees a new host immediately.
 */
function buildJoinList({ members }: Pick<Site, 'members'>, host: string): string[] {
  return members
    .filter(({ label }) => label !== host)
    .sort((a, b) => Number(b.agent.isBalancer) - Number(a.agent.isBalancer))
    .slice(0, JOIN_COUNT)
    .map(({ agent }) => formatAddress(agent))
}

/**
 * Chooses a unique node name for a new host. A reinstalled host keeps its previous name.
 * @param assignedNames the names already assigned to the other new hosts
 */
function chooseNodeName(
  site: Pick<Site, 'application' | 'members' | 'trustedMembers'>,
  host: HostFacts,
  bind: string | undefined,
  assignedNames: readonly string[],
): string {
  const known = site.trustedMembers.flatMap(({ agent }) => agent.members)
  const running = [...assignedNames, ...site.members.map(({ agent }) => agent.node)]
  const ips = [bind, ...ipsOf(host), ...findHostIpsInReleases(site, host.label)]
  const former = known.find(
    ({ name, ip, status }) =>
      ips.includes(ip) && !running.includes(name) && (status !== 'alive' || ip === bind),
  )
  const taken = [...running, ...known.map(({ name }) => name)]
  const baseName = host.system.hostname.replace(/[^\w.-]/g, '-') || 'host'
  let name = baseName
  for (let number = 2; taken.includes(name); number++) name = `${baseName}-${number}`
  return host.name ?? former?.name ?? name
}

/** Collects the facts for a query from this node and from other agents. */
import type { AddressReport, DrainReport, HistoryRecord } from '../../../cluster/api/index.ts'
import { hasTunnel } from '../drivers/link.ts'
import type { HostFacts } from '../responses.ts'
import { type Clock, formatAddress, ipToBytes } from '../../../base/tools/index.ts'
import { summarizeVirtualIpUse } from '../../../balancer/drain/index.ts'
import type { ServerStatus } from '../../../balancer/haproxy/index.ts'
import { toBalancerProblem } from '../../../balancer/haproxy/sentences.ts'
import type { EventLogQuery } from '../../../base/event-log/index.ts'
import {
  createDrainedServerFinder,
  toMemberName,
  SERVER_NAME,
  toNamedServer,
} from '../../../balancer/pool/index.ts'
import { findReplicas } from '../../../replicas/autoscaler/index.ts'
import type { SerfMember } from '../../../gossip/serf/index.ts'
import {
  listAnnouncedApplications,
  listAliveBalancers,
  isBalancer,
  isAllowedServerAddress,
  listOtherBalancers,
  withoutInternalTags,
  readPortRanges,
  recordOf,
  listTraefikAgents,
} from '../../../cluster/tags/index.ts'
import { fromSharedAlert, restrictUntrustedAlerts } from '../alerts/alert.ts'
import type {
  AgentFacts,
  BalancerFacts,
  ClusterFacts,
  DrainFacts,
  Facts,
  MemberFacts,
} from '../alerts/facts.ts'
import { listHashedEnvironments, collectLocalFacts } from './local-facts.ts'
import { runsServices } from './other-agents.ts'
import { findMatchingContainersAndRoutes } from './site-search.ts'
import type { Sources } from './sources.ts'
import { matchesMember, resolveEventLogServerName } from './search-term.ts'

const CONDITIONS = ['stopping', 'starting', 'overloaded'] as const
const PROBE_MS = 1_500
/** The timeout for reading drains, the event log or files. The API client waits 10 s in total. */
const READ_TIMEOUT_MS = 4_000
const RECORDS_MAX = 60
/** Members that fail within this time of each other probably fail for the same reason. */
const TOGETHER_MS = 30_000
/**
 * Members that failed longer ago than this are ignored when counting the members that failed together.
 */
const TOGETHER_AGE_MS_MAX = 3_600_000
/** The kinds of event log records that concern this node as a whole. */
const NODE_RECORDS = ['receipt', 'command', 'guard', 'outlier', 'service', 'address'] as const

/**
 * Collects the facts about a search term.
 * @param searchTerm a name or an address. If it is undefined, the facts cover this node and all servers
 *   that it knows.
 * @param isQuick if true, saves time in four ways:
 * - It doesn't probe any server.
 * - It skips the event log.
 * - It reads the configuration files only after an error.
 * - It uses the last responses of other agents instead of querying them.
 */
export async function collectFacts(
  sources: Sources,
  searchTerm?: string,
  { isQuick = false } = {},
): Promise<Facts> {
  const { serf, balancer, eventLog, clock } = sources
  const node = serf.local().name
  const knownReplicas = sources.overview.listKnownReplicas()
  const replicas = findReplicas(knownReplicas, searchTerm)
  // The first replica has the same name as its service, but a query for that name is about all
  // replicas.
  const service = replicas === undefined ? findLocalService(sources, searchTerm) : undefined
  // Other agents don't know the service by its name. They know it as `node:port`, or by its pool.
  const sharedName =
    service?.endpoint === undefined
      ? (replicas?.pool ?? searchTerm)
      : `${node}:${service.endpoint.port}`
  const local = await collectLocalFacts(sources, isQuick ? 0 : PROBE_MS, sharedName)
  const services = local.services.filter(({ name }) => service === undefined || name === service.name)
  const localAgentFacts = { ...local, services }
  const members = findMatchingMembers(
    sources,
    service === undefined ? sharedName : node,
    localAgentFacts,
  )
  const recordQuery =
    searchTerm === undefined
      ? { kinds: NODE_RECORDS }
      : { subject: resolveEventLogServerName(searchTerm, localAgentFacts.servers) }
  const [others, drains, records, balancerFacts, scaled, addresses, checked] = await Promise.all([
    isQuick
      ? { responses: [...sources.others.lastResponses()], silent: [] }
      : fetchOtherAgentsFacts(sources, members, localAgentFacts, sharedName),
    isQuick ? listLocalDrains(sources, localAgentFacts) : readDrains(sources),
    isQuick ? [] : readRecords(sources, recordQuery),
    readBalancerFacts(sources, isQuick),
    isQuick ? knownReplicas : sources.overview.fetchReplicas(searchTerm),
    readVirtualIpReports(sources, searchTerm),
    isQuick || searchTerm !== undefined ? [] : sources.slowChecks(),
  ])
  const serversByIp = Map.groupBy(
    balancer?.status().pools.flatMap(pool => pool.servers) ?? [],
    ({ ip }) => ip,
  )
  const all = [
    localAgentFacts,
    ...others.responses.map(([name, response]) => attributeFactsToAgent(name, response)),
  ]
  const cachedResponses = [...sources.others.lastResponses()]
  const environments = [
    [node, { environments: listHashedEnvironments(sources) }] as const,
    ...cachedResponses,
  ]
  return {
    searchTerm,
    node,
    isAboutService: service !== undefined,
    members: members.map(member =>
      buildMemberFacts(sources, member, records, serversByIp.get(member.ip)),
    ),
    servers: all.flatMap(agent => agent.servers),
    services: all.flatMap(agent => agent.services),
    pools: all.flatMap(agent => agent.pools),
    drains,
    addresses,
    scaled,
    nowMs: clock.wallMs(),
    records,
    ...findMatchingContainersAndRoutes(sources, searchTerm),
    unusedPools: balancer?.unusedPools() ?? [],
    undeployed: sources.undeployed(),
    titles: balancer?.poolTitles() ?? new Map(),
    balancer: balancerFacts,
    cluster: buildClusterFacts(sources),
    raised: [
      ...serf.alerts(),
      ...sources.raised(),
      ...(isQuick ? [] : sources.keyAlerts()),
      ...checked,
    ],
    reported: [
      ...cachedResponses.flatMap(([host, { alerts }]) =>
        restrictUntrustedAlerts(
          alerts.map(alert => ({ ...fromSharedAlert(alert, clock.wallMs()), host })),
        ),
      ),
      ...sources.reported(),
    ],
    environments: environments.flatMap(([node, host]) =>
      host.environments.map(found => ({ ...found, node })),
    ),
    needsKey: sources.others.needsKey,
    eventLogProblem: eventLog.problem,
    silent: others.silent,
  }
}

/**
 * Finds the service on this host that the search term names. On a load balancer, a pool or member with
 * the same name takes precedence, and the result is then undefined.
 */
function findLocalService({ services, serf, balancer }: Sources, searchTerm: string | undefined) {
  if (searchTerm === undefined) return undefined
  const others = balancer === undefined ? [] : [...balancer.status().pools, ...serf.members()]
  if (searchTerm === 'haproxy' || others.some(({ name }) => name === searchTerm)) return undefined
  return services().find(({ name }) => name === searchTerm)
}

/**
 * Finds the members that the search term refers to. Without a search term, a load balancer returns all
 * members, and any other node returns only itself and the members that have failed.
 */
function findMatchingMembers(
  sources: Sources,
  searchTerm: string | undefined,
  localAgentFacts: AgentFacts,
): SerfMember[] {
  const { serf, balancer } = sources
  const all = serf.members().filter(({ status }) => status !== 'none')
  if (searchTerm === undefined)
    return balancer === undefined
      ? all.filter(({ name, status }) => name === serf.local().name || status === 'failed')
      : all
  const names = new Set([
    ...localAgentFacts.services.map(({ node }) => node),
    ...localAgentFacts.servers.flatMap(({ pool, name, address }) => [
      name,
      toMemberName(toNamedServer(pool, name, address)),
    ]),
  ])
  return all.filter(
    member => names.has(member.name) || matchesMember(searchTerm, member, getDefaultPool(sources)),
  )
}

/**
 * Returns the pool for members that run HashiCorp's Serf instead of Muster. It is `plain_pool` on a
 * load balancer, and `web` elsewhere.
 */
function getDefaultPool({ balancer }: Sources): string {
  return balancer?.settings().plain_pool ?? 'web'
}

/**
 * Requests the facts from the agents of `members`. If this node is not a load balancer, it also queries
 * the load balancers.
 * @param searchTerm what to ask about. If it is undefined and this node is a load balancer, the members
 *   are asked for all their facts. On any other node, it defaults to this node's name.
 */
async function fetchOtherAgentsFacts(
  sources: Sources,
  members: readonly SerfMember[],
  localAgentFacts: AgentFacts,
  searchTerm?: string,
) {
  const { serf, balancer, others } = sources
  const self = serf.local().name
  if (searchTerm === undefined && balancer !== undefined) {
    const silent = await others.askAll()
    return { responses: [...others.lastResponses()], silent }
  }
  const isReady = (member: string) =>
    localAgentFacts.servers.some(({ name, state }) => name === member && state === 'ready')
  const nodes = members
    .filter(member => member.name !== self && runsServices(member))
    .map(({ name }) => name)
    .sort((a, b) => Number(isReady(a)) - Number(isReady(b)))
  const balancers = balancer === undefined ? listOtherBalancers(serf) : []
  const { responses, silent } = await others.askAbout([...balancers, ...nodes], searchTerm ?? self)
  return { responses: [...responses], silent }
}

/**
 * Labels each fact with the name of the agent that was queried, so that a malicious agent can't pass
 * off its facts as those of another agent.
 */
function attributeFactsToAgent(node: string, { services, pools, servers }: HostFacts): AgentFacts {
  return {
    services: services.map(service => ({ ...service, node })),
    pools: pools.map(pool => ({ ...pool, balancer: node })),
    servers: servers.map(server => ({ ...server, balancer: node })),
  }
}

/**
 * Returns the drains that this load balancer has stored. `sessions` counts only the open requests on
 * this load balancer.
 */
function listLocalDrains({ balancer, addresses }: Sources, { servers }: AgentFacts): DrainFacts[] {
  const records = balancer?.drains.active() ?? []
  if (records.length === 0) return []
  const findDrainedServers = createDrainedServerFinder(
    servers.map(({ pool, name, address, traffic }) => ({
      traffic,
      ...toNamedServer(pool, name, address),
    })),
  )
  return records.map(record => {
    const drained = findDrainedServers(record)
    return {
      server: record.server,
      pool: record.pool,
      reason: record.reason,
      forced: record.forced,
      by: record.by,
      since: new Date(record.atMs).toISOString(),
      takenBack: false,
      sessions: drained.reduce((sum, { traffic }) => sum + (traffic?.sessions ?? 0), 0),
      heldBack: record.forced
        ? undefined
        : drained.find(server => balancer?.drains.hasSuspendedDrains(server.pool))?.pool,
      addresses:
        record.pool === undefined ? summarizeVirtualIpUse(addresses(), record.server) : undefined,
      silent: [],
    }
  })
}

async function readDrains({ clock, drains }: Sources): Promise<readonly DrainReport[]> {
  return (await withReadTimeout(clock, drains())) ?? []
}

async function readVirtualIpReports(
  sources: Sources,
  searchTerm = '',
): Promise<readonly AddressReport[]> {
  const { serf, clock, balancer } = sources
  if (balancer !== undefined) return sources.addresses()
  const mayBeAboutOne =
    ipToBytes(searchTerm) !== undefined || listAliveBalancers(serf).includes(searchTerm)
  return (mayBeAboutOne && (await withReadTimeout(clock, sources.askForAddresses()))) || []
}

async function readRecords(
  { clock, eventLog }: Sources,
  query: EventLogQuery,
): Promise<HistoryRecord[]> {
  const page = await withReadTimeout(clock, eventLog.read({ ...query, limit: RECORDS_MAX }))
  return (page?.records ?? []).map(
    record => ({ ...record, at: new Date(record.at).toISOString() }) as HistoryRecord,
  )
}

function buildMemberFacts(
  sources: Sources,
  member: SerfMember,
  records: readonly HistoryRecord[],
  serversAtItsIp: readonly ServerStatus[] = [],
): MemberFacts {
  const { serf, clock, balancer } = sources
  const { name, ip, status, tags, goneAtMs } = member
  const { ranges, refused } = readPortRanges(member, getDefaultPool(sources))
  const change = records.findLast(record => hasNewStatus(record, name, status))
  const recordAgeMs = change && Math.max(0, clock.wallMs() - Date.parse(change.at))
  const statusAgeMs = goneAtMs > 0 ? clock.nowMs() - goneAtMs : recordAgeMs
  const problems = [...refused]
  if (balancer !== undefined && ranges.length > 0) {
    if (!isAllowedServerAddress(ip, serf.local().ip))
      problems.push(`other hosts cannot reach its address ${ip}; bind or advertise a different address`)
    if (!SERVER_NAME.test(name)) problems.push('its name is not a valid server name')
  }
  const isRival = (server: ServerStatus) =>
    ranges.some(({ port, lastPort }) => port <= server.port && server.port <= lastPort) &&
    toMemberName(server) !== name
  const rival = status === 'alive' && ranges.length > 0 ? serversAtItsIp.find(isRival) : undefined
  return {
    name,
    address: formatAddress(member),
    status,
    tags: withoutInternalTags(tags),
    record: recordOf(member),
    statusAgeMs,
    failures: member.flaps ?? 0,
    isUnstable: member.isHeld ?? false,
    endpoints: ranges,
    refused: problems,
    rival: rival && { name: rival.name, endpoint: formatAddress(rival) },
  }
}

function hasNewStatus(record: HistoryRecord, member: string, status: string): boolean {
  if (record.kind !== 'member' || record.member !== member) return false
  return record.after.status === status && record.before?.status !== status
}

function buildClusterFacts(sources: Sources): ClusterFacts {
  const { serf, clock, hasJoinList } = sources
  const members = serf.members()
  const failed = members.filter(({ status }) => status === 'failed')
  const listApplications = (hosts: readonly SerfMember[]) => [
    ...new Set(hosts.flatMap(member => listAnnouncedApplications(member))),
  ]
  return {
    alive: members.filter(({ status }) => status === 'alive').length,
    failed: failed.map(({ name }) => name),
    failedTogether: countFailedTogether(failed, clock.nowMs()),
    left: members.filter(({ status }) => status === 'left').length,
    balancers: listAliveBalancers(serf),
    applications: listApplications(members),
    routedApplications: listApplications(
      members.filter(({ status, tags }) => status === 'alive' && isBalancer(tags)),
    ),
    ...(listTraefikAgents(serf).length > 0 && { hasTraefik: true }),
    ...(failed.length > 0 && hasTunnel() && { hasTunnel: true }),
    isAlone: members.length <= 1 && hasJoinList,
    conditions: members.flatMap(member =>
      CONDITIONS.filter(condition => recordOf(member).conditions.has(condition)).map(condition => ({
        name: member.name,
        ip: member.ip,
        condition,
        status: member.status,
        goneMs: ['failed', 'left'].includes(member.status) ? clock.nowMs() - member.goneAtMs : 0,
        applications: listAnnouncedApplications(member),
      })),
    ),
  }
}

/** Counts the largest group of members that failed within `TOGETHER_MS` of each other. */
function countFailedTogether(failed: readonly SerfMember[], nowMs: number): number {
  const isRecent = (ms: number) => ms > 0 && nowMs - ms < TOGETHER_AGE_MS_MAX
  const times = failed.map(({ goneAtMs }) => goneAtMs).filter(isRecent)
  times.sort((a, b) => a - b)
  let count = 0
  for (const [index, ms] of times.entries())
    if (ms - (times[index - count] ?? ms) <= TOGETHER_MS) count++
  return count
}

async function readBalancerFacts(
  sources: Sources,
  isQuick: boolean,
): Promise<BalancerFacts | undefined> {
  const { balancer, clock } = sources
  // Read the files again after an error even in quick mode, because `fileProblem` also clears the alert
  // once the error has been corrected.
  const readsFiles = !isQuick || sources.raised().some(raised => 'message' in raised)
  const fileProblem = readsFiles ? await withReadTimeout(clock, sources.fileProblem()) : undefined
  if (balancer === undefined) return undefined
  const { haproxy, reloads, problem, drifts, missingSettings, detections } = balancer.status()
  return {
    version: haproxy.version,
    haproxy: haproxy.state,
    pid: sources.services().find(({ owner }) => owner === 'balancer')?.pid,
    reloads,
    problem: fileProblem ?? (problem && toBalancerProblem(problem)),
    drifts: drifts.map(({ atMs, ...drift }) => ({ ...drift, agoMs: clock.nowMs() - atMs })),
    missingSettings,
    detections,
  }
}

/** Waits for `work`, but returns undefined if it takes longer than `READ_TIMEOUT_MS`. */
async function withReadTimeout<T>(clock: Clock, work: Promise<T>): Promise<T | undefined> {
  const timeout = Promise.withResolvers<undefined>()
  const timer = clock.after(READ_TIMEOUT_MS, () => timeout.resolve(undefined))
  return Promise.race([work, timeout.promise]).finally(() => timer.cancel())
}

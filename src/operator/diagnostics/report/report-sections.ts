/** Builds the sections of the report from the same facts and alerts that `muster doctor` uses. */
import type { CertificateMessage } from '../../../balancer/acme/sentences.ts'
import type {
  Alert,
  ReportAddress,
  ReportBalancer,
  ReportJob,
  ReportPool,
  ReportProvider,
  ReportRefusal,
  ReportRoute,
  ReportServer,
} from '../../../cluster/api/index.ts'
import { alertText, formatCount, ifKnown, isFault, say, shell } from '../../../base/tools/index.ts'
import { isBalancer } from '../../../cluster/tags/index.ts'
import type { BalancerSettings, BalancerStatus } from '../../../balancer/haproxy/index.ts'
import { NO_SITE_POOL } from '../../../balancer/pool/index.ts'
import {
  describeBalancerState,
  chooseDisplayedRole,
  describeRemainingVipUse,
} from '../../../balancer/vip/sentences.ts'
import {
  type Case,
  hasOtherReadyInstance,
  isMemberGone,
  isWithinNormalStartDuration,
  makeCases,
  listCasePools,
  getPoolTitle,
} from '../alerts/cases.ts'
import type { DrainFacts, Facts, RaisedAlert } from '../alerts/facts.ts'
import { buildServerId } from '../alerts/alert.ts'
import { caseAlerts } from '../alerts/alerts.ts'
import { findReplicasForInstance, listScaledServicesOnMember } from '../alerts/replicas.ts'
import type { BackupServer } from '../../../balancer/metrics/index.ts'
import { isIsolatedByPartition } from '../alerts/rules/node.ts'
import { describeCaseState as stateText } from '../alerts/states.ts'

const OFF_NAMED_MAX = 2
const STARTING = 'starting'
const STARTING_REASONS = ['container-starting', 'container-unchecked', 'container-not-taken']
const REFUSALS_MAX = 100
const NO_CLUSTER_KEY = 'Agents can only query each other if they have a cluster key (cluster.encrypt).'

/**
 * Builds the report's pools, with all servers that each pool has or should have.
 * @param canAskOthers false if other agents can't be queried because there is no cluster key
 */
export function buildReportPools(
  facts: Facts,
  { pools }: BalancerStatus,
  backups: readonly BackupServer[],
  canAskOthers: boolean,
): ReportPool[] {
  const cases = makeCases(facts).filter(
    about => about.server !== undefined || shouldListMissingServer(about),
  )
  const pairs = cases.flatMap(about =>
    [...new Set(listCasePools(about))].map(pool => ({ pool, about })),
  )
  const byPool = Map.groupBy(pairs, ({ pool }) => pool)
  return pools.map(({ name: pool, staticServers }) => {
    const memberServers = (byPool.get(pool) ?? []).map(({ about }) =>
      buildReportServer(pool, about, canAskOthers),
    )
    const templateServers = staticServers.map(
      ({ name, state, address }): ReportServer => ({
        id: `${pool}/${name}`,
        name,
        address,
        state: state === 'ready' ? 'ready' : 'out',
        needsLook: state === 'down',
        note: state === 'ready' ? '' : `is ${state}`,
        unreachable: 'The template lists this server. It has no agent.',
      }),
    )
    const backupServers = backups.filter(backup => backup.pool === pool).map(buildBackupServer)
    // Remove duplicate IDs. While a service changes its port, HAProxy can still have the old server
    // under the same ID.
    const unique = new Map(
      [...templateServers, ...backupServers, ...memberServers.toReversed()].map(server => [
        server.id,
        server,
      ]),
    )
    return {
      name: pool,
      title: getPoolTitle(facts, pool),
      servers: omitEqualWeights(sortedByName([...unique.values()])),
    }
  })
}

/**
 * Removes the weights from a pool's servers if they are all equal, because weights are only worth
 * showing when they differ.
 */
function omitEqualWeights(servers: readonly ReportServer[]): readonly ReportServer[] {
  const weights = new Set(servers.flatMap(({ weight }) => weight ?? []))
  return weights.size > 1 ? servers : servers.map(server => ({ ...server, weight: undefined }))
}

/**
 * Sorts by name in natural order, so that `web-2` comes before `web-10`. This avoids `Intl.Collator`,
 * which would add 30 ms to every agent's startup time.
 */
export function sortedByName<T extends { readonly name: string }>(items: readonly T[]): T[] {
  const padded = (name: string) => name.replace(/\d+/g, digits => digits.padStart(10, '0'))
  return items
    .map(item => ({ item, key: padded(item.name) }))
    .sort((a, b) => (a.key < b.key ? -1 : Number(a.key !== b.key)))
    .map(({ item }) => item)
}

function buildBackupServer({ pool, name, address, isUp }: BackupServer): ReportServer {
  return {
    id: `${pool}/${name}`,
    name,
    address,
    state: isUp ? 'ready' : 'out',
    needsLook: !isUp,
    note: isUp ? '' : 'is down',
    isBackup: true,
    unreachable: 'The configuration lists this server. It has no agent.',
  }
}

/**
 * Lists the containers whose labels request a route but that were not added to a pool. Returns
 * undefined if there are none.
 */
export function buildReportRefusals(facts: Facts): ReportRefusal[] | undefined {
  const labeledServers = (facts.containers ?? []).filter(isContainerRefused)
  const worstFirst = labeledServers.toSorted(
    (a, b) => Number(b.isBlocked === true) - Number(a.isBlocked === true),
  )
  const refusals = worstFirst.slice(0, REFUSALS_MAX).flatMap(labeled => {
    const { container, routes, reason } = labeled
    const [alert] = caseAlerts({ facts, name: container.name, labeled })
    return alert && reason ? { container, routes, code: reason.code, sentence: alertText(alert) } : []
  })
  return refusals.length === 0 ? undefined : refusals
}

export function isContainerRefused(labeled: Case['labeled']): boolean {
  return (
    labeled?.reason !== undefined &&
    labeled.pool === undefined &&
    labeled.reason.code !== 'container-off'
  )
}

/**
 * Returns true if the report should list a server that HAProxy doesn't have, for example because its
 * service is not ready. The server of a member that has left is listed only if it is drained.
 */
function shouldListMissingServer(about: Case): boolean {
  const { member, service, labeled } = about
  if (labeled !== undefined) return true
  // A server can be missing for normal reasons: replicas come and go, a host may have no replicas, and
  // an instance stops once its replacement is ready. In these cases, list the server only while it is
  // starting or has a fault.
  const isReplica =
    service === undefined
      ? listScaledServicesOnMember(about).length > 0
      : findReplicasForInstance(about) !== undefined
  if (isReplica || (service?.state === 'stopping' && hasOtherReadyInstance(about)))
    return isStarting(about) || caseAlerts(about).some(isFault)
  return (member?.status !== 'left' || about.drain !== undefined) && service?.state !== 'ready'
}

function buildReportServer(pool: string, about: Case, canAskOthers: boolean): ReportServer {
  const { name, server, member, labeled } = about
  const alerts = caseAlerts(about)
  const fault = alerts.find(isFault)
  const shown = fault ?? alerts.find(({ code }) => code === 'drained' || code === 'container-out')
  const isCutOff = member?.status === 'failed' && isIsolatedByPartition(about.facts)
  const state = toReportState(about)
  const needsLook = fault !== undefined && !isStarting(about)
  const usual = state === 'ready' ? undefined : stateText(about)
  return {
    id: buildServerId(pool, about),
    name: server?.name ?? name,
    member: member?.name ?? labeled?.container.host,
    container: labeled?.container,
    address: server?.address,
    state,
    needsLook,
    note: needsLook ? fault.code.replaceAll('-', ' ') : buildStateNote(state, about),
    sentence: isCutOff ? unreachableAgentText(about) : shown ? alertText(shown) : usual,
    errorLine: fault?.errorLine,
    isSlow: about.detection?.detector === 'slow server' || undefined,
    weight: state === 'ready' ? server?.weight : undefined,
    isBackup: server?.isBackup || undefined,
    isCutOff: isCutOff || undefined,
    unreachable: explainUnreachable(about, canAskOthers),
  }
}

function buildStateNote(state: ReportServer['state'], about: Case): string {
  if (state === 'ready') return ''
  if (isStarting(about)) return STARTING
  if (state === 'drained' && isMemberGone(about)) return `${state}, off`
  const sessions = about.server?.traffic?.sessions ?? 0
  return sessions > 0 ? `${state}, ${formatCount(sessions, 'request')} left` : state
}

function unreachableAgentText({ name, facts, server }: Case): string {
  const serves = server?.state === 'ready' ? ` ${name} is still in rotation.` : ''
  return `${facts.node} cannot reach the agent on ${name}.${serves}`
}

function toReportState({ server, drain }: Case): ReportServer['state'] {
  if (server?.state === 'ready') return 'ready'
  if (drain !== undefined) return 'drained'
  return server?.state === 'drain' && server.why !== 'ejected-flapping' && server.why !== 'ejected'
    ? 'draining'
    : 'out'
}

function explainUnreachable(
  { server, member, facts, labeled }: Case,
  canAskOthers: boolean,
): string | undefined {
  if (labeled !== undefined && member === undefined)
    return `Muster did not start this container. Manage it with Docker on ${labeled.container.host}.`
  if (server?.source?.list !== undefined)
    return `This server has no agent. It is listed in ${server.source.list}.`
  if (member?.status !== 'alive') return 'Its agent is not responding.'
  if (member.endpoints.some(({ state }) => state === 'plain'))
    return 'It is a plain Serf member, without Muster.'
  return canAskOthers || member.name === facts.node ? undefined : NO_CLUSTER_KEY
}

/** Returns true if a service or container is starting, and has not exceeded the usual start time. */
function isStarting(about: Case): boolean {
  const { labeled, service } = about
  if (labeled !== undefined) return STARTING_REASONS.includes(labeled.reason?.code ?? '')
  if (service?.state !== 'starting') return false
  return caseAlerts(about).every(
    alert => !isFault(alert) || (alert.code === 'not-ready' && isWithinNormalStartDuration(about)),
  )
}

/**
 * Summarizes how many servers are in rotation, and names those that are out of rotation on purpose:
 * `2 of 3 servers are in rotation. web-2 is draining.`
 */
export function serversSummary(pools: readonly ReportPool[], facts: Facts): string {
  const servers = pools.flatMap(pool => pool.servers).filter(({ isBackup }) => !isBackup)
  if (servers.length === 0 && pools.length > 0) return 'No servers are needed right now.'
  const ready = servers.filter(({ state }) => state === 'ready').length
  const off = facts.drains.filter(({ server }) =>
    facts.members.some(member => member.name === server && isMemberGone({ member })),
  )
  const offText = off
    .slice(0, OFF_NAMED_MAX)
    .map(
      ({ server, by, reason }) =>
        say` ${server} was drained by ${by}${ifKnown` (${reason})`} and is off.`,
    )
  const others = servers.filter(
    ({ name }) => !off.slice(0, OFF_NAMED_MAX).some(({ server }) => server === name),
  )
  const sentenceFor = (state: string, matches: (server: ReportServer) => boolean) => {
    const names = [...new Set(others.filter(matches).map(({ name }) => name))]
    return ifKnown` ${names} ${names.length === 1 ? 'is' : 'are'} ${state}.`
  }
  const onPurpose = [
    sentenceFor('drained on purpose', ({ state }) => state === 'drained'),
    sentenceFor('draining', ({ state }) => state === 'draining'),
    sentenceFor('starting', ({ state, note }) => state === 'out' && note === STARTING),
  ].join('')
  const left = facts.members
    .filter(({ name, status }) => status === 'left' && !off.some(({ server }) => server === name))
    .map(({ name }) => name)
  const leftText =
    left.length === 0 ? '' : say` ${left} ${left.length === 1 ? 'has' : 'have'} left the cluster.`
  return `${ready} of ${formatCount(servers.length, 'server')} ${ready === 1 ? 'is' : 'are'} in rotation.${offText.join('')}${onPurpose}${leftText}`
}

/**
 * Lists this node, followed by the other load balancers that have not left the cluster. Each entry
 * includes that load balancer's problem, if it has one.
 */
export function buildReportBalancers(
  { node, members }: Facts,
  alerts: readonly Alert[],
): ReportBalancer[] {
  const others = members.filter(
    member => isBalancer(member.tags) && member.name !== node && member.status !== 'left',
  )
  return [{ name: node, status: 'alive' }, ...sortedByName(others)].map(({ name, status }) => {
    if (status === 'failed') return { name, problem: 'is unreachable' }
    const balancerAlerts = alerts.filter(
      ({ labels }) => labels.subject === name && labels.server === undefined,
    )
    if (balancerAlerts.some(({ code }) => code === 'haproxy-down'))
      return { name, problem: 'HAProxy is down', isDown: true }
    return { name, problem: balancerAlerts.find(isFault)?.code.replaceAll('-', ' ') }
  })
}

/**
 * Lists the virtual IPs with their load balancers.
 * @param moves how many times each virtual IP has moved
 */
export function buildReportVirtualIps(
  { addresses }: Facts,
  alerts: readonly Alert[],
  moves: ReadonlyMap<string, number>,
): ReportAddress[] {
  return addresses.map((address, index) => {
    const { ip, active } = address
    // A problem that affects all virtual IPs is shown only for the first one.
    const isNote = ({ code, severity, labels: { subject } }: Alert) => {
      const isOfAll = !addresses.some(other => other.ip === subject)
      return code.startsWith('vip-') && severity === 'info' && (isOfAll ? index === 0 : subject === ip)
    }
    const balancers = address.balancers.map(balancer => {
      const { name, role, health, isSilent } = balancer
      const isHealthy =
        ['ready', 'drained', 'leaving'].includes(health) && role !== 'fault' && !isSilent
      return {
        name,
        role: chooseDisplayedRole(address, balancer),
        note: describeBalancerState(address, balancer),
        needsLook: !isHealthy,
      }
    })
    const notes = alerts.filter(isNote).map(alertText)
    return { ip, active, moves: moves.get(ip) ?? 0, balancers, notes }
  })
}

/**
 * Returns the providers' reports, with the `docker` provider marked as `unknown` while Docker isn't
 * responding. The provider doesn't report this fault itself, because it keeps listing the containers
 * that it saw last, so the fault is taken from the `containers-unseen` alert.
 */
export function buildReportProviders(
  providers: readonly ReportProvider[],
  raised: readonly RaisedAlert[],
): ReportProvider[] {
  const [note] = raised.flatMap(alert => (alert.code === 'containers-unseen' ? alert.problem : []))
  return providers.map(provider =>
    provider.name === 'docker' && note !== undefined
      ? { ...provider, state: 'unknown', note }
      : provider,
  )
}

/** Lists the addresses on which HAProxy accepts requests, such as `:443`. */
export function listFrontendAddresses({ frontends }: BalancerSettings): string[] {
  const binds = Object.values(frontends).flatMap(({ bind, tls }) => [...bind, ...(tls?.bind ?? [])])
  return binds.map(bind => bind.split(' ')[0] as string) // A `bind` line can have parameters after the address.
}

/** Lists each route (a domain and path) with its pool and the expiry time of its certificate. */
export function buildReportRoutes(
  { frontends }: BalancerSettings,
  certificates: readonly CertificateMessage[],
): ReportRoute[] {
  const byName = new Map(certificates.map(message => [message.name, message]))
  const routes = Object.values(frontends).flatMap(({ routes, pool, tls }) => {
    const findCertificateExpiryMs = (host: string | undefined) => {
      const wildcard = host?.replace(/^[^.]+/, '*')
      const files = tls?.certificates ?? []
      const { until } =
        byName.get(host ?? '') ??
        byName.get(wildcard ?? '') ??
        // The domains in user-supplied certificate files are not known here. If there is exactly one
        // such file, assume that it covers this domain.
        (files.length === 1 ? byName.get(files[0] ?? '') : undefined) ??
        {}
      return until === undefined ? undefined : Date.parse(until)
    }
    const routed = new Set(routes.flatMap(({ host, path }) => (path === null ? host : [])))
    const all = routes.flatMap(({ host: hosts, path, pool }) =>
      (hosts.length === 0 ? [undefined] : hosts).map(host => ({ host, path: path ?? undefined, pool })),
    )
    // Every known domain also has a fallback route to `NO_SITE_POOL`. List that route only if the
    // domain and path have no real route.
    const served = new Set(
      all.filter(route => route.pool !== NO_SITE_POOL).map(({ host, path }) => `${host} ${path}`),
    )
    const listed = all.filter(
      route => route.pool !== NO_SITE_POOL || !served.has(`${route.host} ${route.path}`),
    )
    // The frontend's default pool gets the domains that have no route. `undefined` stands for all other
    // domains.
    const otherHosts = [...(tls?.hosts ?? []).filter(name => !routed.has(name)), undefined]
    const others = pool == null ? [] : otherHosts.map(host => ({ host, pool }))
    return [...listed, ...others].map(route => ({
      ...route,
      pool: route.pool === NO_SITE_POOL ? undefined : route.pool,
      certificateEndMs: findCertificateExpiryMs(route.host),
    }))
  })
  // HTTP and HTTPS share one row, which shows the certificate that expires first.
  const rows = Map.groupBy(routes, ({ host, path, pool }: ReportRoute) =>
    JSON.stringify([host, path, pool]),
  )
  const endMsOf = (route: ReportRoute) => route.certificateEndMs ?? Number.POSITIVE_INFINITY
  return [...rows.values()].map(same => same.reduce((a, b) => (endMsOf(b) < endMsOf(a) ? b : a)))
}

/**
 * Lists the work in progress: drains that operators have started, and planned stops and starts of
 * services.
 */
export function listWorkInProgress(facts: Facts): ReportJob[] {
  const { drains, servers } = facts
  const stops = servers
    .filter(({ why }) => why === 'draining')
    .map(({ name, traffic }) => ({
      title: `Stopping ${name}`,
      note: `${formatCount(traffic?.sessions ?? 0, 'request')} left`,
    }))
  const starts = makeCases(facts)
    .filter(isStarting)
    .flatMap(({ service }) => service ?? [])
    .map(({ name, node }) => ({
      title: `Starting ${name} on ${node}`,
      note: 'it will get requests once it is ready',
    }))
  return [...drains.map(toDrainJob), ...stops, ...starts]
}

function toDrainJob({
  server,
  pool,
  by,
  reason,
  sessions,
  heldBack,
  addresses,
}: DrainFacts): ReportJob {
  const usesAddress = addresses !== undefined && (addresses.held > 0 || addresses.connections !== 0)
  const isDone = sessions === 0 && heldBack === undefined && !usesAddress
  const left = usesAddress
    ? describeRemainingVipUse(addresses)
    : `${formatCount(sessions, 'request')} left`
  const progress = heldBack === undefined ? left : 'still in rotation'
  const query = new URLSearchParams({ server, ...(pool === undefined ? {} : { pool }) })
  return {
    title: isDone ? `${server} is drained` : `Draining ${server}`,
    note: `${isDone ? '' : `${progress}; `}by ${by}${reason === undefined ? '' : `: “${reason}”`}`,
    stop: {
      label: 'Undo drain',
      command:
        shell`muster drain --undo ${server}` + (pool === undefined ? '' : shell` --pool ${pool}`),
      method: 'DELETE',
      path: `/v1/drain?${query.toString()}`,
    },
  }
}

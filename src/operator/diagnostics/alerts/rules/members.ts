/** Alerts about a member and its tags. */
import {
  age,
  type AlertTypes,
  count,
  ifKnown,
  memoize,
  parseHostPort,
  say,
  shell,
  NORMAL_START_MS,
} from '../../../../base/tools/index.ts'
import {
  getApplicationPrefix,
  hasLease,
  isBalancer,
  listAnnouncedPools,
} from '../../../../cluster/tags/index.ts'
import {
  type Case,
  type CaseWith,
  FLAPS_MIN,
  isServing,
  listCasePools,
  countRecentFailures,
  findUnreadyPool,
} from '../cases.ts'
import { listScaledServicesOnMember } from '../replicas.ts'
import { checkFailureText } from './checks.ts'
import { nameAndRotationText, subjectName, describeRotationState } from './message-fragments.ts'

type MemberCase = CaseWith<'member'>

export type MemberAlert = MemberCase &
  (
    | {
        readonly code:
          | 'host-failed'
          | 'agent-silent'
          | 'member-flaps'
          | 'tags-refused'
          | 'no-balancer'
          | 'withdrawn'
      }
    | { readonly code: 'no-route'; readonly pool: string }
  )

const MEMBER = {
  topic: 'member',
  severity: 'warning',
  subject: ({ member }: MemberCase) => member.name,
} as const

export const MEMBER_ALERTS: AlertTypes<MemberAlert> = {
  'host-failed': {
    ...MEMBER,
    summary: ({ member }) => say`${member.name} is not responding`,
    description: about => {
      const { member, server, facts } = about
      const start = say`failed${ifKnown` ${age(member.statusAgeMs)} ago`} (its agent or host is not responding)`
      if (listScaledServicesOnMember(about).length > 0 || listAnnouncedPools(member).length > 1)
        return say`${member.name} ${start}${ifKnown`; ${describeRemainingCapacity(about)}`}`
      if (server === undefined) return say`${member.name} ${start}`
      const checks = ifKnown`, and HAProxy's health checks fail: ${checkFailureText(about)}`
      const probes =
        server.why === 'failed-silent'
          ? say`, and the server is not responding to probes from ${facts.node}`
          : ''
      return say`${about.name} ${describeRotationState(about)}: its cluster member ${start}${checks}${probes}`
    },
    next: ({ member, facts }) => {
      const check = `Check that host${facts.cluster.hasTunnel ? ", and check that the tunnel's UDP port is open in both directions" : ''}. If it does not come back`
      const ip = parseHostPort(member.address, 0)?.host
      const data = facts.raised
        .filter(each => each.code === 'data-host-silent')
        .find(each => each.ip === ip)
      return data === undefined
        ? [check, shell`muster force-leave ${member.name}`]
        : [
            say`${check}, restore its data from a backup. In the directory of ${data.application}, run`,
            shell`muster restore ${data.application} --from ${data.host}`,
          ]
    },
  },
  'agent-silent': {
    ...MEMBER,
    summary: ({ member }) => say`The agent on ${member.name} is not responding`,
    description: about =>
      about.member.status === 'failed'
        ? say`${nameAndRotationText(about)}: ${about.server?.reason}${ifKnown`; its agent has not responded for ${age(about.member.statusAgeMs)}`}`
        : say`${nameAndRotationText(about)}, but the agent on ${about.member.name} is not responding. The agent is frozen, disconnected or shutting down, or a firewall blocks the port that other agents connect to (api.peer_port)`,
    next: ({ member }) =>
      say`Restart the agent on ${member.name}. The services on that host keep running`,
  },
  'member-flaps': {
    ...MEMBER,
    code: 'flapping',
    summary: ({ member }) => say`${member.name} keeps failing`,
    description: about =>
      about.member.isUnstable
        ? say`${nameAndRotationText(about)}: the cluster recently detected ${count(about.member.failures, 'failure')} of its host, so the host is treated as failed until it is stable`
        : say`${nameAndRotationText(about)}, but it is flapping: its host dropped out of the cluster and came back ${countRecentFailures(about)} times in 10 minutes`,
    next: ({ member }) => [
      'Check the load and the network on that host. To see when the host failed',
      shell`muster history ${member.name}`,
    ],
  },
  'tags-refused': {
    ...MEMBER,
    code: 'refused',
    summary: ({ member }) => say`The load balancer refuses ${member.name}`,
    description: about => {
      const { refused, rival } = about.member
      return refused.length > 0
        ? say`${about.name} is not in any pool, because the load balancers refuse its announcement: ${refused[0]}`
        : say`${nameAndRotationText(about)}: ${rival?.name} already uses ${rival?.endpoint}, so one of the two members announces the wrong address or port`
    },
    next: 'Correct its address, name or tags',
  },
  'no-balancer': {
    ...MEMBER,
    summary: ({ facts }) => say`${facts.node} cannot reach any load balancer`,
    description: ({ name, facts }) =>
      facts.cluster.isAlone
        ? say`${name} gets no traffic: ${facts.node} has not found a cluster member to join`
        : facts.members.some(({ status, tags }) => status === 'failed' && isBalancer(tags))
          ? say`${name} may not be getting traffic: ${facts.node} cannot reach any load balancer. If a load balancer is still running, it keeps using its last known list of servers`
          : say`${name} gets no traffic: no load balancer is alive in the cluster`,
    next: 'Start a load balancer, or check the network connection to it',
  },
  withdrawn: {
    ...MEMBER,
    code: 'not-ready',
    forMs: NORMAL_START_MS,
    subject: subjectName,
    summary: ({ name }) => say`${name} is not ready`,
    description: about =>
      say`${about.name} is not in pool ${findUnreadyPool(about)}: its service is not ready, so it gets no traffic`,
    next: ({ member }) => [say`For details, run this on ${member.name}`, 'muster doctor'],
  },
  'no-route': {
    topic: 'pool',
    severity: about => (findUnroutedApplication(about) === undefined ? 'warning' : 'critical'),
    forMs: NORMAL_START_MS,
    subject: ({ pool }) => pool,
    summary: about =>
      say`${findUnroutedApplication(about) ?? `Pool ${about.pool}`} has no route on ${getBalancerName(about)}`,
    description: about => {
      const known = [...new Set(about.facts.pools.map(({ name }) => name))]
      return say`${about.member.name} gets no requests for pool ${about.pool}, because ${getBalancerName(about)} does not have that pool${ifKnown`; its pools are ${known}`}`
    },
    // Don't suggest a command, because a host can't know whether `muster deploy` needs `--file`.
    next: ({ facts, pool }) =>
      facts.cluster.applications.includes(getApplicationPrefix(pool))
        ? say`Deploy ${getApplicationPrefix(pool)} again with that load balancer listed in its muster.yaml, so that the load balancer gets its routes and certificates`
        : "Add the pool to balancer.pools, or correct the service's pool setting",
  },
}

/**
 * Returns an alert if the member has failed. Such a failure explains every other problem with the
 * member's servers.
 */
export function evaluateMemberFailureRule(about: MemberCase): MemberAlert | undefined {
  if (about.member.status !== 'failed') return undefined
  return { ...about, code: isServing(about) ? 'agent-silent' : 'host-failed' }
}

/**
 * Returns an alert that explains why the server that a member announces is missing from its pool.
 * Returns undefined if no reason is found.
 */
export function evaluateTagsRule(about: MemberCase): MemberAlert | undefined {
  const { member, server } = about
  if (member.isUnstable) return { ...about, code: 'member-flaps' }
  if (server !== undefined) return undefined
  if (member.refused.length > 0 || member.rival) return { ...about, code: 'tags-refused' }
  if (lacksBalancer(about)) return { ...about, code: 'no-balancer' }
  return hasWithdrawnEndpoints(about) ? { ...about, code: 'withdrawn' } : undefined
}

/**
 * Returns an alert if the member's agent is flapping or not responding. Its server may still be in
 * rotation.
 */
export function evaluateAgentRule(about: MemberCase): MemberAlert | undefined {
  if (countRecentFailures(about) >= FLAPS_MIN) return { ...about, code: 'member-flaps' }
  return about.facts.silent.includes(about.member.name) ? { ...about, code: 'agent-silent' } : undefined
}

/**
 * Returns an alert for each pool that a live member announces but no load balancer has. An
 * application's pools are skipped while it is being deployed, because a deploy adds and removes pools.
 */
export function evaluateNoRouteRule(about: MemberCase): MemberAlert[] {
  const { facts, member, service } = about
  if (member.status !== 'alive' || (facts.balancer === undefined && facts.pools.length === 0)) return []
  return member.endpoints
    .filter(({ isLabeled, state }) => !isLabeled && state !== 'draining') // Containers have separate alerts.
    .filter(({ pool }) => !collectPoolNames(facts.pools).has(pool))
    .filter(({ pool }) => !hasLease(member, getApplicationPrefix(pool)))
    .filter(({ pool }) => !facts.isAboutService || service?.pool === pool)
    .map(({ pool }) => ({ ...about, code: 'no-route', pool }))
}

const collectPoolNames = memoize(
  (pools: Case['facts']['pools']) => new Set(pools.map(({ name }) => name)),
)

/**
 * Returns the name of the application that the pool belongs to, if that application isn't deployed on
 * any live load balancer. Otherwise returns undefined.
 */
function findUnroutedApplication({
  facts,
  pool,
}: MemberAlert & { code: 'no-route' }): string | undefined {
  const { applications, routedApplications } = facts.cluster
  return applications.find(
    name => name === getApplicationPrefix(pool) && !routedApplications.includes(name),
  )
}

function getBalancerName({ facts }: Case): string {
  return facts.pools[0]?.balancer ?? facts.node
}

function lacksBalancer({ facts, member, service }: MemberCase): boolean {
  const hasPool = service === undefined ? member.endpoints.length > 0 : service.pool !== undefined
  const hasBalancer = facts.balancer !== undefined || facts.cluster.balancers.length > 0
  return hasPool && !hasBalancer && facts.cluster.hasTraefik !== true
}

/** Returns true if a live member announces no endpoints because its service is not ready. */
function hasWithdrawnEndpoints(about: MemberCase): boolean {
  const { member, service } = about
  if (service !== undefined || member.status !== 'alive' || servesOnlyScaledPools(about)) return false
  return member.endpoints.length === 0 && findUnreadyPool(about) !== undefined
}

/**
 * Returns true if the member hosts a service with a `scale` setting, and serves only the pools of such
 * services. Replicas come and go, so it is normal for such a member to run none at times.
 */
export function servesOnlyScaledPools(about: Case): boolean {
  const scaledPools = listScaledServicesOnMember(about).map(({ pool }) => pool)
  return scaledPools.length > 0 && listCasePools(about).every(pool => scaledPools.includes(pool))
}

/** Describes how many replicas and servers remain after a member has failed. */
function describeRemainingCapacity(about: MemberCase): string {
  const { facts, member } = about
  const scaled = listScaledServicesOnMember(about).filter(({ desired }) => desired > 0)
  const unscaled = facts.pools.filter(
    ({ name }) =>
      listAnnouncedPools(member).includes(name) && !facts.scaled.some(({ pool }) => pool === name),
  )
  const states = [
    ...scaled.map(
      ({ name, serving, desired }) => say`${name} has ${serving} of ${count(desired, 'replica')}`,
    ),
    ...unscaled.map(({ name, ready }) => say`pool ${name} has ${count(ready, 'server')} left`),
  ]
  const isReplaced = unscaled.length === 0 && scaled.every(({ serving, desired }) => serving >= desired)
  return ifKnown`${isReplaced ? 'other hosts have replaced it:' : 'without it,'} ${states}`
}

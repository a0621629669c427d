/** Alerts about this node, its HAProxy, and its connection to the cluster. */
import {
  age,
  type AlertTypes,
  count,
  ifKnown,
  say,
  shell,
  UNWRITABLE_DISK,
  NORMAL_START_MS,
} from '../../../../base/tools/index.ts'
import { isBalancer } from '../../../../cluster/tags/index.ts'
import type { MissingSetting } from '../../../../balancer/haproxy/index.ts'
import { listUndrainedFailedMembers, RECENT_MS } from '../cases.ts'
import type { BalancerFacts, ConditionFacts, Facts, RaisedAlert, ServerFacts } from '../facts.ts'
import { isConditionCurrent } from '../host-conditions.ts'
import { toSentence } from '../to-sentence.ts'
import { classifyCheckFailure } from './checks.ts'

export type NodeAlert =
  | Extract<RaisedAlert, { code: 'haproxy-down' | 'partitioned' }>
  | { readonly code: 'alone' }
  | ({ readonly code: 'host-absent' | 'host-overloaded' } & ConditionFacts)
  | { readonly code: 'balancers-down'; readonly balancers: readonly string[] }
  | { readonly code: 'event-log'; readonly problem: string }
  | { readonly code: 'drift'; readonly drift: BalancerFacts['drifts'][number] }
  | {
      readonly code: 'vip-no-standby'
      readonly ips: readonly string[]
      readonly left: readonly string[]
    }
  | { readonly code: 'missing-setting'; readonly settings: readonly MissingSetting[] }

export const NODE_ALERTS: AlertTypes<NodeAlert> = {
  'haproxy-down': {
    topic: 'host',
    severity: ({ isHalted }) => (isHalted ? 'critical' : 'warning'),
    summary: ({ node, isHalted }) =>
      say`HAProxy on ${node} ${isHalted ? 'is down' : 'does not answer'}`,
    description: ({ node, isHalted, state }) =>
      isHalted
        ? say`the HAProxy process on ${node} exited or is frozen${ifKnown`; it is ${state}`}`
        : say`HAProxy on ${node} ${ifKnown`is ${state}` || 'is running, but is not reporting its statistics in time. The host may be overloaded'}`,
    next: ({ node }) => [say`To read its log, run this on ${node}`, 'muster logs haproxy'],
  },
  partitioned: {
    topic: 'host',
    severity: 'warning',
    summary: ({ node }) => say`${node} cannot reach any other host`,
    description: ({ node, evidence }) => say`${node} is probably isolated by ${evidence}`,
    next: ({ node }) =>
      say`Check the network on ${node}, and that its gossip port is open for both UDP and TCP`,
  },
  alone: {
    topic: 'member',
    severity: 'warning',
    forMs: NORMAL_START_MS,
    summary: ({ node }) => say`${node} has not joined a cluster`,
    description: ({ node }) =>
      say`${node} has not joined a cluster, because none of the addresses in its join list answered`,
    next: ({ node }) => say`Check cluster.join in the agent's configuration on ${node}`,
  },
  'host-absent': {
    code: 'host-failed',
    topic: 'host',
    severity: 'warning',
    subject: ({ name }) => name,
    summary: ({ name }) => say`${name} shut down and has not come back`,
    description: ({ name, goneMs, applications }) =>
      say`${name} shut down cleanly ${age(goneMs)} ago, and is still off. It is listed as a host for ${applications}`,
    next: ({ name }) => [
      'Start that host. If it is gone for good, remove it from "hosts", deploy, and run',
      shell`muster force-leave ${name} --prune`,
    ],
  },
  'host-overloaded': {
    code: 'overloaded',
    topic: 'host',
    severity: 'warning',
    subject: ({ name }) => name,
    summary: ({ name }) => say`${name} is overloaded`,
    description: ({ name }) =>
      say`within the last 5 minutes, the agent on ${name} repeatedly waited a second or more for a CPU, so it is slow to answer other hosts`,
    next: ({ name }) => [
      say`Give ${name} more CPUs or less work. To see what is using the CPUs, run this on that host`,
      'top',
    ],
  },
  'balancers-down': {
    topic: 'host',
    severity: 'critical',
    subject: () => 'balancers', // Use a fixed subject, so that the alert is identical on all hosts.
    summary: 'No load balancer is reachable',
    description: ({ balancers, node }) =>
      say`${node} cannot reach any load balancer, so all sites may be down. Last known load balancers: ${balancers}`,
    next: 'Start a load balancer again. If none comes back, remove the lost ones from "hosts" and "balancers" in one application\'s muster.yaml, and deploy that application',
  },
  'event-log': {
    ...UNWRITABLE_DISK,
    description: ({ node, problem }) => say`the event log on ${node} cannot be written: ${problem}`,
  },
  drift: {
    topic: 'server',
    severity: ({ drift }) => (drift.outcome === 'restored' ? 'info' : 'warning'),
    summary: ({ node }) => say`HAProxy on ${node} was changed manually`,
    description: ({ drift }) =>
      say`someone manually changed ${drift.what} ${age(drift.agoMs)} ago: ${toSentence(drift)}`,
    next: 'Change muster.yaml or the template instead',
  },
  'vip-no-standby': {
    topic: 'host',
    severity: 'info', // Only informational, because a load balancer leaves the cluster on purpose.
    summary: ({ ips }) => say`${ips} has no standby`,
    description: ({ ips, left, node }) =>
      say`${ips} has no standby, because ${left} left the cluster. If ${node} fails now, no load balancer can take over the virtual IP`,
    next: 'Start another load balancer',
  },
  'missing-setting': {
    topic: 'host',
    severity: 'warning',
    summary: ({ node }) => say`The template on ${node} is missing a setting`,
    description: ({ settings }) => settings.map(toSentence).join('; '),
    next: ['Edit the template, then apply the change', 'muster apply'],
  },
}

/**
 * Yields an alert for each host that is overloaded, or that shut down and didn't come back. A host that
 * is drained or has no applications is allowed to stay off.
 */
function* findHostConditionAlerts({
  cluster: { conditions = [] },
  drains,
}: Facts): Generator<NodeAlert> {
  for (const host of conditions) {
    const { name, condition, status, applications } = host
    if (condition === 'overloaded' && isConditionCurrent(host))
      yield { ...host, code: 'host-overloaded' }
    const isExpected = applications.length > 0 && drains.every(({ server }) => server !== name)
    if (condition === 'stopping' && status === 'left' && !isConditionCurrent(host) && isExpected)
      yield { ...host, code: 'host-absent' }
  }
}

export function evaluateNodeRule(facts: Facts): NodeAlert[] {
  const { balancer, cluster, eventLogProblem: problem, node } = facts
  const hasOtherKey = facts.raised.some(({ code }) => code === 'key-mismatch')
  const drift = balancer?.drifts.at(-1)
  const left = facts.members.filter(({ status, tags }) => status === 'left' && isBalancer(tags))
  const addressesWithoutStandby = facts.addresses.filter(({ balancers }) =>
    balancers.every(({ name }) => name === node),
  )
  const alerts: NodeAlert[] = [...findHostConditionAlerts(facts)]
  if (balancer !== undefined && isHaproxyDown(facts)) {
    const state = say`${balancer.haproxy}${ifKnown`: ${balancer.problem?.message}`}`
    alerts.push({ code: 'haproxy-down', isHalted: false, state })
  }
  if (isIsolatedByPartition(facts)) {
    const evidence = say`${hasOtherKey ? 'a different cluster key' : 'a network partition'}: ${count(cluster.failedTogether, 'member')} failed together (${cluster.failed})`
    alerts.push({ code: 'partitioned', evidence })
  }
  // Don't raise `alone` if a host with a different cluster key was found, because that alert claims
  // that no host responded.
  if (cluster.isAlone && !hasOtherKey) alerts.push({ code: 'alone' })
  const balancers = facts.members.filter(({ tags }) => isBalancer(tags))
  if (balancer === undefined && balancers.length > 0 && cluster.balancers.length === 0)
    alerts.push({ code: 'balancers-down', balancers: balancers.map(({ name }) => name) })
  if (problem !== undefined) alerts.push({ code: 'event-log', problem })
  if (drift !== undefined && drift.agoMs <= RECENT_MS) alerts.push({ code: 'drift', drift })
  if (addressesWithoutStandby.length > 0 && left.length > 0)
    alerts.push({
      code: 'vip-no-standby',
      ips: addressesWithoutStandby.map(({ ip }) => ip),
      left: left.map(({ name }) => name),
    })
  if (balancer?.missingSettings.length)
    alerts.push({ code: 'missing-setting', settings: balancer.missingSettings })
  return alerts
}

/** Returns true if this node is a load balancer and its HAProxy is neither ready nor starting. */
export function isHaproxyDown({ balancer }: Facts): boolean {
  return balancer !== undefined && balancer.haproxy !== 'ready' && balancer.haproxy !== 'starting'
}

/**
 * Returns true if this node is probably isolated by a network partition: at least two members failed
 * together, and no other member is alive. Returns false if a remote host refuses a connection, because
 * that proves that the network works.
 */
export function isIsolatedByPartition(facts: Facts): boolean {
  const { failedTogether, alive } = facts.cluster
  if (failedTogether < 2 || alive > 1 || listUndrainedFailedMembers({ facts }).length < 2) return false
  return !listRemoteCheckFailures(facts).includes('refused')
}

/** Returns true if this load balancer has servers on other hosts and can't connect to any of them. */
export function areAllRemoteServersUnreachable(facts: Facts): boolean {
  const checks = listRemoteCheckFailures(facts)
  return checks.length > 0 && checks.every(code => code === 'unreachable')
}

function listRemoteCheckFailures(facts: Facts) {
  const localAddressPrefix = facts.members
    .find(({ name }) => name === facts.node)
    ?.address.replace(/\d+$/, '')
  const isRemote = ({ address }: ServerFacts) =>
    !/^127\.|^\[::1]/.test(address) && !address.startsWith(localAddressPrefix ?? ' ')
  return facts.servers
    .filter(server => server.balancer === facts.node && isRemote(server))
    .map(server => classifyCheckFailure({ facts, name: server.name, server }))
}

/** Formats the facts behind the alerts for the API. */
import {
  type AddressReport,
  describeReplicasByHost,
  type WhyEvidence,
  type WhyFact,
} from '../../../cluster/api/index.ts'
import type { ProbeFacts } from '../responses.ts'
import { toOneLine } from '../../../base/tools/index.ts'
import type { Detection } from '../../../balancer/pool/index.ts'
import type { LabeledServerStatus } from '../../../balancer/routes/index.ts'
import { describeBalancerState, chooseDisplayedRole } from '../../../balancer/vip/sentences.ts'
import { findMatchingVirtualIps } from '../alerts/addresses.ts'
import { makeAlert } from '../alerts/alert.ts'
import type {
  BalancerFacts,
  DrainFacts,
  Facts,
  MemberFacts,
  ServerFacts,
  ServiceFacts,
} from '../alerts/facts.ts'
import { findReplicas, type Replicas } from '../../../replicas/autoscaler/index.ts'
import { toSentence } from '../alerts/to-sentence.ts'
import { toScaleReport } from './scale.ts'

/**
 * A list of servers, services or members is shown in full if it has at most this many entries. A longer
 * list shows only the entries with a problem.
 */
const SHOW_ALL_MAX = 4
const SHOWN_MAX = 40

/**
 * Returns one block of facts for each service, member, server, drain and detection that is relevant to
 * the query.
 * @param isHealthy true if the result of the query contains no fault
 */
export function buildEvidence(facts: Facts, isHealthy: boolean): WhyEvidence[] {
  const { node, balancer, eventLogProblem, searchTerm } = facts
  const isAboutNode = searchTerm === undefined || searchTerm === node || searchTerm === 'haproxy'
  const subjects = [...facts.members, ...facts.servers]
  const isRelevant = (name: string) =>
    isAboutNode ||
    name === searchTerm ||
    subjects.some(subject => subject.name === name || subject.address === name)
  // A user who asks about a whole pool or site, or about a healthy host, doesn't want a page of details
  // for every healthy server.
  const isAboutSite = facts.pools.some(({ name }) => name === searchTerm) || facts.routes?.length
  const hasSeveralServers = new Set(facts.servers.map(({ address }) => address)).size > 1
  const allMax = isAboutSite || (isHealthy && hasSeveralServers) ? 1 : SHOW_ALL_MAX
  const selectShown = <T>(all: readonly T[], hasProblem: (item: T) => boolean) =>
    (all.length <= allMax ? all : all.filter(hasProblem)).slice(0, SHOWN_MAX)
  const services = selectShown(facts.services, service => service.state !== 'ready' || service.isFrozen)
  const members = selectShown(
    facts.members,
    member => member.status !== 'alive' || member.isUnstable || member.refused.length > 0,
  )
  const servers = selectShown(
    facts.servers,
    server => server.state !== 'ready' || server.drift !== undefined || server.weight === 0,
  )
  const detections =
    balancer?.detections.filter(({ server }) => server === undefined || isRelevant(server)) ?? []
  const replicas = facts.isAboutService ? undefined : findReplicas(facts.scaled, searchTerm)
  return [
    ...(replicas === undefined ? [] : [replicaEvidence(node, replicas)]),
    ...findMatchingVirtualIps(facts).map(address => addressEvidence(node, address)),
    ...services.flatMap(serviceEvidence),
    ...selectShown(
      isAboutNode ? [] : (facts.containers ?? []),
      ({ reason }) => reason !== undefined,
    ).map(containerEvidence),
    ...members.map(member => memberEvidence(facts, member)),
    ...servers.flatMap(serverEvidence),
    ...facts.drains.filter(({ server }) => isRelevant(server)).map(drain => drainEvidence(node, drain)),
    ...detections.map(detection => outlierEvidence(node, detection)),
    ...(isAboutNode && balancer !== undefined ? [balancerEvidence(facts, balancer)] : []),
    ...(isAboutNode || facts.raised.length > 0 ? [clusterEvidence(facts)] : []),
    ...(eventLogProblem === undefined
      ? []
      : [createEvidenceBlock('balancer', 'event-log', node, { problem: eventLogProblem })]),
  ]
}

function replicaEvidence(node: string, replicas: Replicas): WhyEvidence {
  const { name, min, max, desired, serving, starting, need, hosts } = toScaleReport(replicas)
  return createEvidenceBlock('replicas', name, node, {
    min,
    max,
    desired,
    serving,
    starting,
    need,
    hosts: describeReplicasByHost(hosts),
  })
}

function addressEvidence(node: string, address: AddressReport): WhyEvidence {
  const { ip, active, movingTo } = address
  const balancers = address.balancers.map(
    balancer =>
      `${balancer.name}: ${chooseDisplayedRole(address, balancer)}, ${describeBalancerState(address, balancer)}`,
  )
  return createEvidenceBlock('virtual IP', ip, node, { active, movingTo, balancers })
}

function containerEvidence({ container, routes, address }: LabeledServerStatus): WhyEvidence {
  const { name, host, project, service, image, health } = container
  return createEvidenceBlock('container', name, host, {
    project,
    service,
    image,
    health,
    routes,
    address,
  })
}

function serviceEvidence(service: ServiceFacts): WhyEvidence[] {
  const { node, name, state, stateAgeMs, pid, restarts, reason, pool, port } = service
  const process = createEvidenceBlock('process', name, node, {
    state,
    sinceMs: stateAgeMs,
    pid,
    restarts,
    reason,
    pool,
    port,
    frozen: service.isFrozen || undefined,
    listens: service.listens?.map(String),
    lastFailure: service.failure,
    lastLines: service.lines ?? service.lastLine,
  })
  return [process, ...probeEvidence(name, node, service.probe)]
}

function memberEvidence({ node, raised }: Facts, member: MemberFacts): WhyEvidence {
  const { name, status, statusAgeMs, address, refused, rival } = member
  const hasOtherKey = raised.some(alert => alert.code === 'key-mismatch' && alert.member === name)
  return createEvidenceBlock('gossip', name, node, {
    status,
    sinceMs: statusAgeMs,
    address,
    tags: Object.entries(member.tags).map(([key, value]) => `${key}=${value}`),
    failures: member.failures || undefined,
    held: member.isUnstable || undefined, // alive again, but still treated as failed
    refused,
    rival: rival && `${rival.name} has ${rival.endpoint}`,
    foreignKey: hasOtherKey || undefined,
  })
}

function serverEvidence(server: ServerFacts): WhyEvidence[] {
  const { address, state, reason, slot, status, weight, haproxyWeight, downs } = server
  const { balancer, check, traffic, drift, statusAgeMs } = server
  const name = `${server.pool}/${server.name}`
  const haproxy = createEvidenceBlock('haproxy', name, balancer, {
    address,
    state,
    reason,
    slot,
    status,
    sinceMs: statusAgeMs,
    weight,
    haproxyWeight,
    listedIn: server.source?.list,
    timesDown: downs,
    check: check?.status,
    checkCode: check?.code,
    checkTookMs: check?.tookMs,
    checkWords: check?.words, // HAProxy's message
    checksFailed: check?.failed,
    changedByHand: drift && `${drift.outcome}, ${Math.round(drift.agoMs / 1000)} s ago`,
  })
  const trafficBlocks =
    traffic === undefined ? [] : [createEvidenceBlock('traffic', name, balancer, { ...traffic })]
  return [haproxy, ...probeEvidence(name, balancer, server.probe), ...trafficBlocks]
}

function probeEvidence(about: string, seenBy: string, probe: ProbeFacts | undefined): WhyEvidence[] {
  if (probe === undefined) return []
  const { request, problem, code, body, tookMs } = probe
  const response = problem ?? (code === undefined ? 'good' : `answered ${code}`)
  return [
    createEvidenceBlock('readiness', about, seenBy, {
      asked: request,
      response,
      body: body && toOneLine(body),
      tookMs,
    }),
  ]
}

function drainEvidence(node: string, drain: DrainFacts): WhyEvidence {
  const { pool, by, since, reason, sessions, oldestMs, done, heldBack, silent } = drain
  const forced = drain.forced || undefined
  const facts = { pool, by, since, reason, forced, sessions, oldestMs, done, heldBack, silent }
  return createEvidenceBlock('drain', drain.server, node, facts)
}

/**
 * Returns the block of facts for one outlier detection. The block's `acts` field describes what the
 * detector is doing.
 */
function outlierEvidence(node: string, report: Detection): WhyEvidence {
  const { detector, pool, server } = report
  return createEvidenceBlock('outlier', server ?? pool, node, {
    detector,
    pool,
    acts: toSentence(report),
  })
}

function balancerEvidence({ node }: Facts, balancer: BalancerFacts): WhyEvidence {
  const { version, haproxy, pid, reloads, problem, drifts, missingSettings } = balancer
  return createEvidenceBlock('balancer', 'haproxy', node, {
    version,
    state: haproxy,
    pid,
    reloads,
    problem: problem?.message,
    changedByHand: drifts.map(drift => `${drift.what}: ${toSentence(drift)}`),
    advice: missingSettings.map(toSentence),
  })
}

function clusterEvidence(facts: Facts): WhyEvidence {
  const { node, cluster, raised } = facts
  const { alive, failed, left, balancers } = cluster
  const alerts = raised.map(alert => makeAlert(alert, facts).description)
  return createEvidenceBlock('cluster', node, node, { alive, left, failed, balancers, alerts })
}

function createEvidenceBlock(
  from: string,
  about: string,
  seenBy: string,
  facts: Readonly<Record<string, WhyFact | undefined>>,
): WhyEvidence {
  const withValue = Object.entries(facts).filter(([, value]) => value !== undefined && value !== '')
  return { from, about, seenBy, facts: Object.fromEntries(withValue) as Record<string, WhyFact> }
}

/** Helpers that the alert rules and messages use to examine the replicas of a service. */
import { memoize, sumOf } from '../../../base/tools/index.ts'
import type { UnschedulableReason } from '../../../cluster/tags/local-replicas.ts'
import type { DemandAlert, ReplicaHost, Replicas } from '../../../replicas/autoscaler/index.ts'
import type { Case, AlertSubject, ReplicasCase } from './cases.ts'

/**
 * Returns true if replicas are missing and no host can start one. A host that is still pulling the
 * image counts as able to start a replica.
 */
export function isScaleUpBlocked(replicas: Replicas): boolean {
  return replicas.serving + replicas.starting < replicas.desired && hasNoCapacity(replicas)
}

/**
 * Returns the drained hosts whose replicas have to keep running because no other host can take them
 * over.
 */
export function findStuckDrainedHosts(replicas: Replicas): ReplicaHost[] {
  const others = replicas.hosts.filter(({ isDrained }) => !isDrained)
  const isStuck =
    sumOf(others, 'serving') + sumOf(others, 'starting') < replicas.desired && hasNoCapacity(replicas)
  return isStuck ? replicas.hosts.filter(({ isDrained, serving }) => isDrained && serving > 0) : []
}

export function findUnschedulableHosts(
  { replicas }: ReplicasCase,
  unschedulable: UnschedulableReason,
): ReplicaHost[] {
  return replicas.hosts.filter(host => host.unschedulable === unschedulable && !host.isDrained)
}

/**
 * Returns true if the autoscaler reports the alert `title`. While the number of replicas is set
 * manually, all alerts except `at-max` and `hosts-busy` are ignored.
 */
export function hasDemandAlert({ replicas }: ReplicasCase, title: DemandAlert): boolean {
  const isUseful = !isScaledManually(replicas) || title === 'at-max' || title === 'hosts-busy'
  return isUseful && replicas.demand?.alerts.includes(title) === true
}

export function isScaledManually(replicas: Replicas | undefined): boolean {
  return replicas?.why.code === 'scale-by-hand'
}

/**
 * Returns true if the pool may be empty on purpose, because its service can scale to zero or was
 * manually set to 0 replicas.
 */
export function isPoolAllowedToBeEmpty({ facts, name }: AlertSubject): boolean {
  const replicas = facts.scaled.find(({ pool }) => pool === name)
  if (replicas === undefined || isScaleUpBlocked(replicas)) return false
  return isScaledManually(replicas) ? replicas.desired === 0 : replicas.min === 0
}

/** Returns the services with a `scale` setting that the case's member runs, or ran before it failed. */
export function listScaledServicesOnMember({ facts, member }: Case): readonly Replicas[] {
  return (member && groupReplicasByHost(facts.scaled).get(member.name)) ?? []
}

const groupReplicasByHost = memoize((all: readonly Replicas[]) => {
  const found = new Map<string, Replicas[]>()
  for (const replicas of all)
    for (const { name } of [...replicas.hosts, ...replicas.lostHosts])
      if (found.get(name)?.push(replicas) === undefined) found.set(name, [replicas])
  return found
})

/** Finds the scaled service that the case's instance is a replica of, such as `web` for `web.2`. */
export function findReplicasForInstance({ facts, service }: Case): Replicas | undefined {
  const names = [service?.name, service?.name.replace(/\.\d+$/, '')]
  return facts.scaled.find(
    ({ name, hosts }) => names.includes(name) && hosts.some(host => host.name === service?.node),
  )
}

function hasNoCapacity({ hosts, lostHosts }: Replicas): boolean {
  const isClosed = ({ unschedulable, isDrained, isOutdated }: ReplicaHost) =>
    unschedulable !== undefined || isDrained || isOutdated
  return hosts.length + lostHosts.length > 0 && hosts.every(isClosed)
}

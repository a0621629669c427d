/** Decides which hosts lack a release, and which number its deploy gets. */
import { touchedDatabases } from '../../replicas/applications/index.ts'
import { type Deploy, isPartial, type Release } from '../../replicas/applications/schema.ts'
import type { Agent } from '../protocol/survey.ts'
import { labelsOf } from './facts.ts'
import type { Switch } from './steps.ts'

/** The part of a member that these decisions need. */
export interface SwitchMember {
  readonly label: string
  readonly agent: Pick<Agent, 'node' | 'isBalancer' | 'wallMs' | 'application' | 'releases' | 'running'>
}

/** Returns undefined if all hosts run the release. */
export function switchFor<Host extends SwitchMember>(
  members: readonly Host[],
  offer: Omit<Switch['offer'], 'number'>,
  releaseOf: (host: Host) => Release,
): Switch | undefined {
  const active = activeDeployOn(members)
  // A rollback and a failed deploy can leave a database that the active release does not have.
  const hasOtherDatabase = (host: Host) => {
    const { running, application } = host.agent
    const isCurrent = !offer.keepsDatabases && application.complete[0]?.number === active?.number
    return isCurrent && running !== undefined && touchedDatabases(running, releaseOf(host)).length > 0
  }
  // If the cluster names another deploy that is not older, only a new deploy makes the hosts current again.
  const isActive =
    active?.release === offer.release &&
    !members.some(hasOtherDatabase) &&
    // An interrupted restore has left its fence.
    !members.some(
      ({ agent: { application } }) =>
        application.isFenced && application.complete[0]?.number === active.number,
    ) &&
    members
      .flatMap(({ agent }) => agent.application.inCluster ?? [])
      .every(
        ({ number, release }) =>
          number < active.number || (number === active.number && release === active.release),
      )
  const behind = members.filter(
    ({ agent }) => !isActive || agent.application.complete[0]?.number !== active.number,
  )
  const lacking = members.filter(
    host => behind.includes(host) || isPartial(host.agent.releases[0], host.agent.isBalancer),
  )
  if (lacking.length === 0) return undefined
  return {
    offer: { ...offer, number: isActive ? active.number : nextNumber(members) },
    behind: labelsOf(behind),
    job: isActive ? undefined : (members.find(({ agent }) => agent.isBalancer) ?? members[0])?.label,
    hosts: lacking.map(host => ({
      label: host.label,
      node: host.agent.node,
      services: Object.keys(releaseOf(host).settings.services),
    })),
  }
}

/** Returns the newest complete deploy that a host has. The shared state could be forged. */
export function activeDeployOn(members: readonly SwitchMember[]): Deploy | undefined {
  const deploys = members.flatMap(({ agent }) => agent.application.complete[0] ?? [])
  return deploys.sort((a, b) => b.number - a.number)[0]
}

/**
 * Returns a number above all known ones. It is a time in seconds, so that it is also above those of hosts that aren't
 * asked. The lower median of the hosts' clocks counts, so that one clock that is far ahead doesn't.
 */
export function nextNumber(members: readonly SwitchMember[]): number {
  const clocks = members.flatMap(({ agent }) => agent.wallMs || []).sort((a, b) => a - b)
  const nowMs = clocks[Math.floor((clocks.length - 1) / 2)] ?? 0
  const known = members.flatMap(({ agent: { application } }) =>
    [...application.complete, ...application.offers, application.inCluster ?? []].flat(),
  )
  return Math.max(Math.floor(nowMs / 1_000), ...known.map(({ number }) => number + 1))
}

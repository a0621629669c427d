/** Decides which hosts still need to switch to a release, and chooses the number of its deploy. */
import { listAffectedDatabases } from '../../replicas/applications/index.ts'
import {
  type Deploy,
  EMPTY_RELEASE,
  isPartialRelease,
  type Release,
} from '../../replicas/applications/schema.ts'
import type { Agent } from '../protocol/survey.ts'
import { labelsOf } from './facts.ts'
import type { Switch } from './steps.ts'

/** The fields of a `Member` that are needed to plan a switch. */
export interface SwitchMember {
  readonly label: string
  readonly agent: Pick<Agent, 'node' | 'isBalancer' | 'wallMs' | 'application' | 'releases' | 'running'>
}

/** Plans the switch to a release. Returns undefined if all hosts are already running it. */
export function planReleaseSwitch<Host extends SwitchMember>(
  members: readonly Host[],
  offer: Omit<Switch['offer'], 'number'>,
  getRelease: (host: Host) => Release,
): Switch | undefined {
  const active = findActiveDeploy(members)
  // After a rollback or a failed deploy, a running database may differ from the one in the active
  // release.
  const hasOtherDatabase = (host: Host) => {
    const { running, application } = host.agent
    const isCurrent = !offer.keepsDatabases && application.complete[0]?.number === active?.number
    return (
      isCurrent && running !== undefined && listAffectedDatabases(running, getRelease(host)).length > 0
    )
  }
  // The release doesn't count as active if the shared state records another deploy that is at least as
  // new. Only a new deploy can bring the hosts up to date in that case.
  const isActive =
    active?.release === offer.release &&
    !members.some(hasOtherDatabase) &&
    // An interrupted restore can leave a host fenced, which keeps the application stopped there until
    // its next deploy. The release doesn't count as active in that case, so that it is deployed again.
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
  const needsNewCopy = ({ agent: { releases, isBalancer } }: Host) =>
    releases[0] === null || isPartialRelease(releases[0], isBalancer)
  const lacking = members.filter(host => behind.includes(host) || needsNewCopy(host))
  if (lacking.length === 0) return undefined
  return {
    offer: { ...offer, number: isActive ? active.number : computeNextDeployNumber(members) },
    behind: labelsOf(behind),
    job: isActive ? undefined : (members.find(({ agent }) => agent.isBalancer) ?? members[0])?.label,
    hosts: lacking.map(host => ({
      label: host.label,
      node: host.agent.node,
      services: Object.keys(getRelease(host).settings.services),
    })),
  }
}

/**
 * Returns the newest completed deploy on any host. It ignores the shared state, because that could be
 * forged.
 */
export function findActiveDeploy(members: readonly SwitchMember[]): Deploy | undefined {
  const deploys = members.flatMap(({ agent }) => agent.application.complete[0] ?? [])
  return deploys.sort((a, b) => b.number - a.number)[0]
}

export function wasRemoved(members: readonly SwitchMember[]): boolean {
  return findActiveDeploy(members)?.release === EMPTY_RELEASE
}

/**
 * Returns a deploy number that is higher than all known ones. The number is based on the time in
 * seconds, so that it also exceeds the numbers on hosts that weren't queried. It uses the lower median
 * of the hosts' clocks, so that a single clock that is far ahead has no effect.
 */
export function computeNextDeployNumber(members: readonly SwitchMember[]): number {
  const clocks = members.flatMap(({ agent }) => agent.wallMs || []).sort((a, b) => a - b)
  const nowMs = clocks[Math.floor((clocks.length - 1) / 2)] ?? 0
  const known = members.flatMap(({ agent: { application } }) =>
    [...application.complete, ...application.offers, application.inCluster ?? []].flat(),
  )
  return Math.max(Math.floor(nowMs / 1_000), ...known.map(({ number }) => number + 1))
}

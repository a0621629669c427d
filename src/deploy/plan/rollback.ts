/** Makes an earlier release again, for the hosts of today. */
import { applicationFrom, type ApplicationSpec, withVolumes } from '../../application/index.ts'
import { shortNameOf } from '../../cluster/tags/tags.ts'
import { type Origin, type Release, releaseNameOf } from '../../replicas/applications/schema.ts'
import { changedAccess, changedVariables } from './changes.ts'
import { labelsOf } from './facts.ts'
import { type PastRelease, refOf } from './history.ts'
import { missingPackages, planInstall } from './hosts.ts'
import type { Site } from './site.ts'
import type { Findings } from './steps.ts'
import { hasTree, keyOf, type Need, needsOf, type Target, targetOf } from './targets.ts'
import { planVolumes } from './volumes.ts'

/** @param wanted see `History.target` */
export function* planRollback(site: Site, wanted: string | undefined): Findings<Target | undefined> {
  const { history, members, done } = site
  // If another rollback comes first, this one must not go further back than it has said.
  const stored = done.find(step => step.kind === 'store')?.input.id
  const past = yield* history.target(stored ? releaseNameOf(stored) : wanted)
  // A plain host must not choose what another one mounts.
  const today = site.volumes.filter(({ isCurrent, isTrusted }) => isCurrent && isTrusted)
  const origin = past && (yield* history.originToday(past, today))
  if (past === undefined || origin === undefined) return undefined
  const written = applicationFrom(origin, site.application)
  const application = withVolumes(written, today)
  const trees = yield* findTrees(site, past, origin, application)
  const volumes = yield* planVolumes(site, application)
  const target = targetOf(
    site,
    past.name,
    { ...past.deploy, keepsDatabases: true },
    { ...origin, trees },
    volumes,
  )
  yield { code: 'going-back', ...refOf(past) }
  yield* checkEarlierValues(site, target)
  for (const host of members)
    if (host.agent.application.complete.every(({ release }) => !release.startsWith(past.name)))
      yield* planInstall(site, host, missingPackages(host, host.agent.isBalancer, application), false)
  return target
}

/** Returns the trees with which today's hosts can run an earlier release. */
export function* findTrees(
  site: Pick<Site, 'application' | 'members' | 'witnesses' | 'named'>,
  past: PastRelease,
  origin: Origin,
  application: ApplicationSpec,
): Findings<Origin['trees']> {
  const trees = { ...origin.trees }
  for (const need of needsOf(site, application)) {
    const tree = (trees[keyOf(need)] ??= ownTreeOf(need, past.name) ?? '')
    if (!hasTree(site, tree))
      yield { code: 'release-lacks-files', ...refOf(past), hosts: labelsOf(need.hosts) }
  }
  return trees
}

/** A rollback can open a private site, or restore a secret that has leaked. */
function* checkEarlierValues(
  { members, intent }: Pick<Site, 'intent' | 'members'>,
  { id, partOf }: Target,
): Findings {
  const changes = <T>(find: (running: Release, earlier: Release) => T[]) =>
    members.flatMap(host => {
      const [running] = host.agent.releases
      return running ? find(running, partOf(host).release) : []
    })
  const access = changes(changedAccess)
  const opened = access.find(({ isRemoved }) => isRemoved)
  if (opened !== undefined && !intent.isForced)
    yield {
      code: 'protection-removed',
      release: releaseNameOf(id),
      key: opened.key,
      pool: shortNameOf(opened.pool),
    }
  const names = [...new Set([...changes(changedVariables), ...access.map(({ key }) => key)])]
  if (names.length > 0) yield { code: 'values-go-back', names }
}

/** Returns the tree with which the only host of a kind has run a release. Its system was upgraded since. */
function ownTreeOf({ part, hosts }: Need, release: string): string | undefined {
  const own = hosts.map(({ agent }) => {
    const index = agent.application.complete.findIndex(deploy => deploy.release.startsWith(release))
    return agent.releases[index]?.trees?.find(tree => tree.startsWith(`${part}.`))
  })
  return new Set(own).size === 1 ? own[0] : undefined
}

/** Rebuilds an earlier release's definition for the current hosts, so that they can roll back to it. */
import {
  recreateApplication,
  type ApplicationSpec,
  withCurrentIsolation,
  withCurrentSecrets,
  withCurrentVolumes,
} from '../../application/index.ts'
import { toShortName } from '../../cluster/tags/tags.ts'
import { type Origin, type Release, releaseNameOf } from '../../replicas/applications/schema.ts'
import { listAccessChanges, listChangedVariables } from './changes.ts'
import { labelsOf } from './facts.ts'
import { findTransfers } from './find-transfers.ts'
import { type PastRelease, toReleaseRef } from './history.ts'
import { listMissingPackages, planInstall } from './hosts.ts'
import type { Site } from './site.ts'
import type { RuleResults, Transfer } from './steps.ts'
import {
  isTreeOnAnyMember,
  toTreeKey,
  type NeededPart,
  listNeededReleaseParts,
  type Target,
  buildTarget,
} from './targets.ts'
import { planVolumes } from './volume-rules.ts'

/**
 * Chooses the release to roll back to, and plans the installations that it needs.
 * @param wanted a prefix of the release's name or commit (see `History.findRollbackTarget`)
 */
export function* planRollback(
  site: Site,
  wanted: string | undefined,
): RuleResults<{ target: Target; transfers: Transfer[] } | undefined> {
  const { history, members, done } = site
  // Stick to the release that this command already stored. Otherwise, if another rollback finishes
  // first, this one would go further back than it announced.
  const stored = done.find(step => step.kind === 'store')?.input.id
  const past = yield* history.findRollbackTarget(stored ? releaseNameOf(stored) : wanted)
  // Use only the volume records that a load balancer confirms, so that a compromised host can't choose
  // what another host mounts.
  const today = site.volumes.filter(({ isCurrent, isTrusted }) => isCurrent && isTrusted)
  const earlier = past && (yield* history.resolveCurrentOrigin(past, today))
  if (past === undefined || earlier === undefined) return undefined
  const origin = yield* keepCurrentProtection(site, earlier)
  const written = recreateApplication(origin, site.application)
  const application = withCurrentVolumes(written, today)
  const trees = yield* findRollbackTrees(site, past, origin, application)
  const transfers = yield* findTransfers({ ...site, application })
  const volumes = yield* planVolumes({ ...site, transfers }, application)
  const target = buildTarget(
    site,
    past.name,
    { ...past.deploy, keepsDatabases: true },
    { ...origin, trees },
    volumes,
  )
  yield { code: 'going-back', ...toReleaseRef(past) }
  yield* checkRevertedSettings(site, target)
  for (const host of members)
    if (host.agent.application.complete.every(({ release }) => !release.startsWith(past.name)))
      yield* planInstall(
        site,
        host,
        listMissingPackages(host, host.agent.isBalancer, application),
        false,
      )
  return { target, transfers }
}

/**
 * Keeps the current secrets and isolation. An earlier secret may have leaked, or the database may no
 * longer accept it. Only the restart of a
 * release that a failed command has stopped is exact.
 */
function* keepCurrentProtection({ history, intent }: Site, earlier: Origin): RuleResults<Origin> {
  const current = history.running ?? history.releases[0]
  if (current === undefined || (intent.kind === 'rollback' && intent.isRecovery)) return earlier
  const services = current.origin.services.flatMap(service => {
    const written = history.findServiceSettings(current, service)
    return written ? { ...service, written } : []
  })
  const secrets = history.collectSecrets(current)
  const now = { ...current.origin, services, secrets }
  const { origin, kept, built } = withCurrentSecrets(withCurrentIsolation(earlier, now), now)
  if (kept.length > 0) yield { code: 'secrets-kept', names: kept }
  if (built.length > 0) yield { code: 'secrets-built-in', names: built }
  return origin
}

/**
 * Returns the trees that the current hosts need to run an earlier release. Yields a finding for each
 * tree that no host has.
 */
export function* findRollbackTrees(
  site: Pick<Site, 'application' | 'members' | 'trustedMembers' | 'named'>,
  past: PastRelease,
  origin: Origin,
  application: ApplicationSpec,
): RuleResults<Origin['trees']> {
  const trees = { ...origin.trees }
  for (const need of listNeededReleaseParts(site, application)) {
    const tree = (trees[toTreeKey(need)] ??= findPreviouslyUsedTree(need, past.name) ?? '')
    if (!isTreeOnAnyMember(site, tree))
      yield { code: 'release-lacks-files', ...toReleaseRef(past), hosts: labelsOf(need.hosts) }
  }
  return trees
}

/** Reports the settings that a rollback would revert, because it could make a private site public. */
function* checkRevertedSettings(
  { members, intent }: Pick<Site, 'intent' | 'members'>,
  { id, partOf }: Target,
): RuleResults {
  const changes = <T>(find: (running: Release, earlier: Release) => T[]) =>
    members.flatMap(host => {
      const [running] = host.agent.releases
      return running ? find(running, partOf(host).release) : []
    })
  const access = changes(listAccessChanges)
  const opened = access.find(({ isRemoved }) => isRemoved)
  if (opened !== undefined && !intent.isForced)
    yield {
      code: 'protection-removed',
      release: releaseNameOf(id),
      key: opened.key,
      pool: toShortName(opened.pool),
    }
  const names = [...new Set([...changes(listChangedVariables), ...access.map(({ key }) => key)])]
  if (names.length > 0) yield { code: 'values-go-back', names }
}

/**
 * Returns the file tree that all of these hosts used when they ran the given release, or undefined if
 * they used different trees. This is a fallback for hosts whose operating system was upgraded since
 * then, because the release has no tree that was built for the new system.
 */
function findPreviouslyUsedTree({ part, hosts }: NeededPart, release: string): string | undefined {
  const own = hosts.map(({ agent }) => {
    const index = agent.application.complete.findIndex(deploy => deploy.release.startsWith(release))
    return agent.releases[index]?.trees?.find(tree => tree.startsWith(`${part}.`))
  })
  return new Set(own).size === 1 ? own[0] : undefined
}

/**
 * The rules about data that a release wrote outside its volumes ("written files"). The data is moved
 * into a volume if the operator asks for that. Otherwise the deploy is refused until the operator
 * agrees to continue without it.
 */
import { toHostLabel } from '../../application/index.ts'
import { toFullName, toShortName } from '../../cluster/tags/tags.ts'
import {
  DATA_DIR,
  detectDataMounts,
  isDatabaseName,
  isDatabaseServerMount,
  isWithin,
  normalizePath,
  type WrittenPath,
} from '../../host/volumes/index.ts'
import {
  suggestDataSettings,
  isSameService,
  isSameVolume,
  PROCESSES,
  serviceOfReplica,
  listVolumeUses,
  type VolumeUse,
} from '../../replicas/applications/index.ts'
import type { WrittenFiles } from '../../replicas/applications/schema.ts'
import {
  buildVolumeConsent,
  type ConsentContext,
  isConsentGiven,
  computeConsentToken,
} from './consent.ts'
import type { Facts, Intent, Member } from './facts.ts'
import type { Note } from './sentences.ts'
import { type Site, buildSite } from './site.ts'
import type { RuleResults, TransferSource } from './steps.ts'
import type { Target } from './targets.ts'

/**
 * Finds the files that the application wrote outside its volumes and that must now be moved into a
 * volume, because the operator has just added their path to `data` or `volumes`.
 */
export function* findWrittenFilesToMove(
  site: Pick<Site, 'intent' | 'application' | 'members' | 'history' | 'volumes'>,
  use: VolumeUse,
): RuleResults<TransferSource | undefined> {
  const { members, volumes } = site
  const { name: volume, host } = use
  const agent = members.find(({ label }) => label === host)?.agent
  const candidates = (agent?.written ?? [])
    .map(written => ({ replica: written.replica, paths: listPathsToMove(site, use, written) }))
    .filter(({ paths }) => paths.length > 0)
    .sort((a, b) => a.replica.localeCompare(b.replica))
  const [first] = candidates
  if (first === undefined) return undefined
  const choices = candidates.map(({ replica }) => ({
    replica,
    token: computeConsentToken(site, 'written-files-differ', host, volume, replica),
  }))
  const chosen =
    candidates.length > 1
      ? candidates.find((_, index) => isConsentGiven(site, choices[index]?.token))
      : first
  if (chosen === undefined) yield { code: 'written-files-differ', host, volume, choices }
  const mixing = buildVolumeConsent(
    site,
    'volume-not-empty',
    volumes.find(old => isSameVolume(old, use)) ?? { ...use, generation: 0 },
  )
  const { hasFiles, obstacle } = agent?.found[volume] ?? {}
  if (volume !== DATA_DIR && hasFiles && !obstacle && !isConsentGiven(site, mixing.token)) yield mixing
  return { kind: 'written', ...(chosen ?? first) }
}

/**
 * Refuses a command that would leave behind data that was written outside the volumes.
 * @param hostsLackingRelease the hosts that are about to receive the release
 */
export function* checkWrittenFiles(
  site: Pick<Site, 'intent' | 'application' | 'members' | 'history' | 'volumes' | 'transfers'>,
  target: Target,
  hostsLackingRelease: readonly Member[],
): RuleResults {
  const { intent, application } = site
  const isClean = intent.kind === 'deploy' && intent.isClean
  const stopsAll = isClean || site.transfers.length > 0
  const moves = site.transfers.flatMap(({ volume, to, source }) =>
    source.kind === 'written'
      ? source.paths.map(path => ({ volume, host: to, replica: source.replica, path }))
      : [],
  )
  for (const member of stopsAll ? site.members : hostsLackingRelease)
    for (const { replica, paths, problem } of member.agent.written) {
      if (!stopsAll && !willReplaceReplica(site, target, member, replica)) continue
      const host = member.label
      const token = computeWrittenFilesToken(site, host, replica, paths)
      // A restore must never be blocked by this check, and the files are saved in a snapshot anyway.
      const setsAside =
        isConsentGiven(site, token) ||
        intent.kind === 'restore' ||
        (intent.kind === 'rollback' && intent.isRecovery)
      const findMoves = ({ path }: WrittenPath) =>
        moves.filter(
          move =>
            serviceOfReplica(move.replica) === serviceOfReplica(replica) && isWithin(move.path, path),
        )
      const left = paths.filter(
        path => !findMoves(path).some(move => move.host === host && move.replica === replica),
      )
      const isServer = ({ path }: WrittenPath) =>
        detectDataMounts({ volumes: [`any:${path}`] }).some(isDatabaseServerMount)
      const blocking = setsAside
        ? []
        : left.filter(
            path => findMoves(path).every(move => move.host !== host) && (!isClean || isServer(path)),
          )
      // Leave out the anonymous volumes that the image declares, because the replica's next container
      // inherits them. That doesn't apply if the whole application is stopped or removed.
      const aside = left.filter(({ kind }) => stopsAll || intent.kind === 'remove' || kind !== 'volume')
      if (problem !== undefined)
        yield setsAside || isClean
          ? { code: 'written-files-unknown', host, replica, problem }
          : { code: 'written-files-unread', host, replica, problem, token }
      const unlinked =
        replica === PROCESSES ? blocking.filter(({ path }) => isLinkedIntoDataDir(site, path)) : []
      const others = blocking.filter(path => !unlinked.includes(path))
      if (unlinked.length > 0) yield { code: 'link-replaced', host, replica, paths: unlinked, token }
      if (others.length > 0) {
        const advice =
          intent.kind === 'deploy'
            ? suggestDataSettings(application.services, listRunningServices(member), replica, others)
            : undefined
        yield {
          code: 'written-files',
          host,
          replica,
          paths: others,
          advice,
          token,
          volumes: listVolumeNames(site),
        }
      }
      if (aside.length > 0) yield { code: 'written-files-aside', host, replica, paths: aside }
    }
}

/**
 * Returns notes about the data that the running release wrote outside its volumes, to be shown at the
 * end of a deploy. Each note's `token` lets the next deploy continue without those files.
 */
export function findDataWithoutBackup(intent: Intent, facts: Facts): Note[] {
  const site = buildSite(intent, facts)
  return site.members.flatMap(member =>
    member.agent.written.flatMap(({ replica, paths, problem }): Note[] => {
      const host = member.label
      if (problem !== undefined) return [{ code: 'written-files-unchecked', host, replica, problem }]
      const token = computeWrittenFilesToken(site, host, replica, paths)
      const unlinked =
        replica === PROCESSES ? paths.filter(({ path }) => isLinkedIntoDataDir(site, path)) : []
      const others = paths.filter(path => !unlinked.includes(path))
      const advice = suggestDataSettings(
        site.application.services,
        listRunningServices(member),
        replica,
        others,
      )
      const notes = [
        { code: 'link-replaced-found', host, replica, paths: unlinked },
        {
          code: 'written-files-found',
          host,
          replica,
          paths: others,
          advice,
          token,
          volumes: listVolumeNames(site),
        },
      ] as const
      return notes.filter(note => note.paths.length > 0)
    }),
  )
}

/**
 * Returns the token for continuing without these files. It stops working once the service writes data
 * at another path, or puts a database into one of these directories.
 */
function computeWrittenFilesToken(
  site: ConsentContext,
  host: string,
  replica: string,
  paths: readonly WrittenPath[],
): string {
  const places = paths.map(({ path, example }) => `${path} ${isDatabaseName(example)}`).sort()
  return computeConsentToken(site, 'written-files', host, replica, places)
}

function listVolumeNames({ volumes }: Pick<Site, 'volumes'>): string[] {
  return volumes.flatMap(({ name, isCurrent }) => (isCurrent ? name : []))
}

function listRunningServices({ agent }: Member): string[] {
  return Object.keys(agent.running?.settings.services ?? {}).map(toShortName)
}

/**
 * Returns true if a volume mounted at `target` would hold a path that the application wrote to. If that
 * path is an anonymous volume that the image declares, `target` must match it exactly, because a volume
 * mounted at a parent directory wouldn't receive its files.
 */
export function coversWrittenPath(target: string, { path, kind }: WrittenPath): boolean {
  return kind === 'volume' ? path === target : isWithin(target, path)
}

/**
 * Returns the paths whose existing files must be moved into a volume, because the new settings add the
 * paths to the volume. Other files are left alone, because the operator didn't ask to keep them.
 */
function listPathsToMove(
  site: Pick<Site, 'application' | 'volumes'>,
  use: VolumeUse,
  { replica, paths }: WrittenFiles,
): string[] {
  const isProcess = replica === PROCESSES
  if (isProcess !== (use.name === DATA_DIR)) return []
  const service = serviceOfReplica(replica)
  const isGone = site.application.services.every(({ name }) => name !== service)
  const targets = listVolumeUses(
    site.application.services.map(each => ({ ...each, hosts: each.hosts.map(toHostLabel) })),
  )
    .filter(({ name, host }) => host === use.host && (name === DATA_DIR) === isProcess)
    .flatMap(({ name: volume, users }) =>
      users.flatMap(user =>
        isGone || user.service === service
          ? user.paths.map(path => ({ volume, path: normalizePath(path) }))
          : [],
      ),
    )
    // If paths are nested, use the outermost symlink for a process and the innermost mount for a
    // container.
    .sort((a, b) => (a.path.length - b.path.length) * (isProcess ? 1 : -1))
  const chosen = paths.flatMap(
    written => targets.find(({ path }) => coversWrittenPath(path, written)) ?? [],
  )
  const own = chosen.flatMap(({ volume, path }) =>
    volume === use.name && !(isProcess && isLinkedIntoDataDir(site, path)) ? path : [],
  )
  return [...new Set(own)]
}

/**
 * Returns true if a path that the processes use is already supposed to be a symlink into `DATA_DIR`. If
 * files outside the volume are found at such a path, the application must have replaced the symlink.
 */
function isLinkedIntoDataDir({ volumes }: Pick<Site, 'volumes'>, path: string): boolean {
  const users = volumes.flatMap(({ name, isCurrent, users: own }) =>
    name === DATA_DIR && isCurrent ? own : [],
  )
  return users.some(({ paths }) => paths.some(kept => isWithin(kept, path)))
}

function willReplaceReplica(
  { intent, application }: Pick<Site, 'intent' | 'application'>,
  target: Target,
  host: Member,
  replica: string,
): boolean {
  const { running } = host.agent
  const next = target.partOf(host).release
  if (replica === PROCESSES)
    return running?.writableLayer === undefined || running.writableLayer !== next.writableLayer
  const name = toFullName(application.name, serviceOfReplica(replica))
  if (intent.kind === 'rollback' && running?.databases.includes(name)) return false
  return !isSameService(running?.settings.services[name], next.settings.services[name])
}

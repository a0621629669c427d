/** The rules about the data that a release has written outside of its volumes. It is moved into one, or the deploy stops. */
import { posix } from 'node:path'
import { groupBy } from '../../base/tools/index.ts'
import { fullNameOf, shortNameOf } from '../../cluster/tags/tags.ts'
import {
  isWithin,
  mountsOf,
  plainPath,
  serverMountsOf,
  type WrittenPath,
} from '../../host/supervisor/index.ts'
import {
  DATA_DIR,
  isContainer,
  isSameService,
  isSameVolume,
  PROCESSES,
  serviceOfReplica,
} from '../../replicas/applications/index.ts'
import type { Volume, WrittenFiles } from '../../replicas/applications/schema.ts'
import type { Move } from '../protocol/operations.ts'
import { LOOSE_FILES_FOLDER } from './data-sentences.ts'
import type { Member } from './facts.ts'
import { consentFor } from './known-volumes.ts'
import type { Site } from './site.ts'
import type { Findings } from './steps.ts'
import type { Target } from './targets.ts'

export type HostMove = Move & { readonly host: string }

/** @param lacking the hosts that get the release. @returns the moves, for which the application must stop */
export function* planWrittenFiles(
  site: Site,
  target: Target,
  lacking: readonly Member[],
): Findings<HostMove[]> {
  const { intent } = site
  const isClean = intent.kind === 'deploy' && intent.isClean
  const moves: HostMove[] = []
  for (const host of lacking) moves.push(...(yield* planMoves(site, target, host)))
  for (const { volume } of site.transfers)
    if (moves.some(move => move.volume === volume)) yield { code: 'two-changes', volume }
  const stopsAll = isClean || moves.length + site.transfers.length > 0
  for (const member of stopsAll ? site.members : lacking)
    for (const { replica, paths, problem } of member.agent.written) {
      if (!stopsAll && !isReplaced(site, target, member, replica)) continue
      const host = member.label
      const movesOf = ({ path }: WrittenPath) =>
        moves.filter(
          move =>
            serviceOfReplica(move.replica) === serviceOfReplica(replica) && isWithin(move.path, path),
        )
      const left = paths.filter(
        path => !movesOf(path).some(move => move.host === host && move.replica === replica),
      )
      const isServer = ({ path }: WrittenPath) =>
        serverMountsOf({ volumes: [`any:${path}`] }).length > 0
      const open = intent.setsAside
        ? []
        : left.filter(path => movesOf(path).length === 0 && (!isClean || isServer(path)))
      // Without a stop, the replica's next container gets the image's own volumes.
      const aside = left.filter(({ kind }) => stopsAll || kind !== 'volume')
      const [rival] = left.flatMap(movesOf).filter(move => move.host !== host)
      const service = rival && floatingUserOf(site, target, rival)
      if (rival && service && !rival.mayFail)
        yield { code: 'data-host-unclear', service, hosts: [rival.host, host], isTrusted: true }
      if (problem !== undefined)
        yield {
          code: intent.setsAside || isClean ? 'written-files-unknown' : 'written-files-unread',
          host,
          replica,
          problem,
        }
      if (open.length > 0)
        yield {
          code: 'written-files',
          host,
          replica,
          paths: open,
          ...adviceFor(site, member, replica, open),
        }
      if (aside.length > 0) yield { code: 'written-files-aside', host, replica, paths: aside }
    }
  return moves
}

/** True if a volume at `target` is the place for a written path. A volume above an image's own one does not get its files. */
export function keepsPath(target: string, { path, kind }: WrittenPath): boolean {
  if (kind === 'volume') return path === target
  return isWithin(target, path) || (kind === 'file' && target === LOOSE_FILES_FOLDER)
}

/**
 * Returns the volumes that have the newest data after some moves, also if the next release fails.
 * @param keepsDatabases false if the hosts forget their databases, so that a rollback gives those today's volumes, too
 */
export function volumesAfter(
  { volumes }: Site,
  target: Target,
  moves: readonly HostMove[],
  keepsDatabases: boolean,
): Volume[] {
  return volumes
    .filter(({ isCurrent }) => isCurrent)
    .flatMap(known =>
      known.isTrusted ? known : target.volumes.filter(next => isSameVolume(next, known)),
    )
    .concat(
      target.volumes.filter(
        next => isFilled(next) && !volumes.some(known => known.isCurrent && isSameVolume(next, known)),
      ),
    )
    .map(volume => {
      const { name, host, ip, generation } = volume
      const { users } =
        target.volumes.find(next => isFilled(next) && isSameVolume(next, volume)) ?? volume
      // A service becomes a database only with a complete deploy.
      const stays = keepsDatabases && !isFilled(volume)
      return {
        name,
        host,
        ip,
        generation,
        users: stays ? users : users.map(user => ({ ...user, isDatabase: undefined })),
      }
    })

  function isFilled({ name, host }: Volume): boolean {
    return moves.some(move => move.volume === name && move.host === host)
  }
}

function* planMoves(site: Site, target: Target, { label: host, agent }: Member): Findings<HostMove[]> {
  const { intent, volumes, application } = site
  const own = target.volumes.filter(volume => volume.host === host)
  // Only a new volume says that the application will look there for a single file.
  const isMounted = ({ replica }: Move) =>
    mountsOf(
      agent.running?.settings.services[fullNameOf(application.name, serviceOfReplica(replica))] ?? {},
    ).some(mount => mount.target === LOOSE_FILES_FOLDER)
  const all = agent.written
    .flatMap(written => movesFor(written, own, target))
    .filter(move => !move.isFile || !isMounted(move))
  // The application has replaced its link, or an earlier move has failed. Neither may block all deploys.
  const mayLeave = intent.setsAside || (intent.kind === 'deploy' && intent.isClean)
  const isKept = ({ volume, path, isFile }: Move) =>
    volumes.some(
      ({ name, users }) =>
        name === volume && (isFile || users.some(user => user.paths.map(plainPath).includes(path))),
    )
  const moves: HostMove[] = []
  for (const [volume, same] of groupBy(all, move => move.volume)) {
    const replicas = [...new Set(same.map(({ replica }) => replica))].sort()
    const chosen =
      replicas.length > 1 ? replicas.find(replica => intent.moveFrom.includes(replica)) : replicas[0]
    if (chosen === undefined) yield { code: 'written-files-differ', host, volume, replicas }
    for (const [move] of groupBy(
      same.filter(({ replica }) => replica === (chosen ?? replicas[0])),
      ({ path }) => path,
    ).values())
      if (move) moves.push({ ...move, host, mayFail: mayLeave && isKept(move) })
    const value = consentFor(
      volumes.find(old => old.name === volume && old.host === host) ?? { name: volume, generation: 0 },
    )
    if (
      volume !== DATA_DIR &&
      agent.found[volume]?.hasFiles &&
      !intent.consents.confirm.includes(value)
    )
      yield { code: 'volume-not-empty', volume, on: host, consent: { option: 'confirm', value } }
  }
  return moves
}

function movesFor(
  { replica, paths }: WrittenFiles,
  volumes: readonly Volume[],
  { origin }: Target,
): Move[] {
  const service = serviceOfReplica(replica)
  const isGone = !origin?.services.some(({ name }) => name === service)
  const places = volumes
    .filter(({ name }) => (name === DATA_DIR) === (replica === PROCESSES))
    .flatMap(({ name: volume, users }) =>
      users
        .filter(user => isGone || user.service === service)
        .flatMap(user => user.paths.map(path => ({ volume, target: plainPath(path) }))),
    )
    // The highest link has all files below it, but the deepest mount covers the others.
    .sort((a, b) => (a.target.length - b.target.length) * (replica === PROCESSES ? 1 : -1))
  return paths.flatMap(written => {
    const fitting = places.filter(({ target }) => keepsPath(target, written))
    const place = fitting.find(({ target }) => isWithin(target, written.path))
    if (place)
      return {
        replica,
        volume: place.volume,
        path: place.target,
        isFile: false,
        ...(written.kind === 'volume' && written.example === written.path && { mayBeEmpty: true }),
      }
    return fitting[0] && !isGone
      ? { replica, volume: fitting[0].volume, path: written.path, isFile: true }
      : []
  })
}

/** Returns a service that gets the files of a move, although the operator has not chosen its host. */
function floatingUserOf(
  { application }: Site,
  { volumes }: Target,
  move: HostMove,
): string | undefined {
  const users = volumes.flatMap(volume => (volume.name === move.volume ? volume.users : []))
  const names = users.flatMap(({ service, paths }) =>
    move.isFile || paths.map(plainPath).includes(move.path) ? service : [],
  )
  return names.every(name => application.floating.includes(name)) ? names[0] : undefined
}

function isReplaced(
  { intent, application }: Site,
  target: Target,
  host: Member,
  replica: string,
): boolean {
  const [running, next] = [host.agent.running, target.partOf(host).release]
  if (replica === PROCESSES)
    return running?.writableLayer === undefined || running.writableLayer !== next.writableLayer
  const name = fullNameOf(application.name, serviceOfReplica(replica))
  if (intent.kind === 'rollback' && running?.databases.includes(name)) return false
  return !isSameService(running?.settings.services[name], next.settings.services[name])
}

/** Returns the settings that keep some paths, and those that let them go. Undefined `lines` if no setting can do that. */
function adviceFor(
  { intent, application }: Site,
  { agent }: Member,
  replica: string,
  paths: readonly WrittenPath[],
) {
  const here = Object.keys(agent.running?.settings.services ?? {}).map(shortNameOf)
  const rank = ({ name, settings, data, static: site }: (typeof application.services)[number]) =>
    8 * Number(here.includes(name)) +
    4 * Number(!site) +
    2 * Number(isWithin(settings.cwd ?? '.', paths[0]?.path ?? '')) +
    Number(!!data)
  const [service] = application.services
    .filter(each =>
      replica === PROCESSES
        ? !isContainer(each)
        : isContainer(each) && each.name === serviceOfReplica(replica),
    )
    .sort((a, b) => rank(b) - rank(a))
  if (service === undefined || intent.kind !== 'deploy') return { lines: undefined }
  const { name, settings, data, php } = service
  const own = paths.map(({ path }) =>
    /^[~/]/.test(path) ? path : posix.relative(`/${settings.cwd ?? ''}`, `/${path}`),
  )
  const targets = new Set(paths.map(({ path, kind }) => (kind === 'file' ? LOOSE_FILES_FOLDER : path)))
  const mounts = [...targets].map(path => `${name}${path.replace(/\W+/g, '-')}:${path}`)
  const keep =
    replica === PROCESSES
      ? [...(typeof data === 'object' ? data : []), ...own]
      : [...new Set([...(settings.volumes ?? []), ...mounts])]
  const ephemeral = [...(settings.ephemeral ?? []), ...own]
  return {
    lines: {
      service: name,
      keep,
      ephemeral,
      hasScale: settings.scale !== undefined,
      isServed: php !== undefined,
    },
  }
}

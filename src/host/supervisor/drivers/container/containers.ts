/** Finds the containers that an agent has made, and the data that they hold. */
import { posix } from 'node:path'
import * as z from 'zod'
import {
  Created,
  type DockerClient,
  EngineError,
  InspectedContainer,
} from '../../../../base/docker/index.ts'
import { isWithin, mountsOf, serverMountsOf } from '../../volumes.ts'
import {
  foldersAbove,
  groupData,
  isData,
  mayHoldData,
  type NamedPaths,
  type WrittenPath,
} from '../../written-files.ts'
import { findFiles } from '../folders.ts'
import { parseRecord, type ProcessRecord } from '../process/record.ts'

export const LABELS = {
  /** The supervisor's directory. Several agents on one host have different ones. */
  agent: 'muster.agent',
  /** The key of the instance for which the container was made. */
  service: 'muster.service',
  /** A copy of the `ProcessRecord`, for an agent that lacks the file. */
  record: 'muster.record',
  /** The digest of the options with which the container was made. */
  options: 'muster.options',
  /** Marks the container in which a new image of a database is tried. */
  trial: 'muster.trial',
}
/** No container with this beginning of its name starts again. */
export const ASIDE_PREFIX = 'aside.'

const Changes = z.array(z.object({ Path: z.string(), Kind: z.int() })).nullable()
const [ADDED, DELETED] = [1, 2]
/** A volume at one of these folders would hide the image's programs and settings. */
const SYSTEM_FOLDER =
  /^\/(etc|root|home|opt|srv|var(\/lib)?|(usr\/)?(local\/)?(s?bin|lib|etc|share)|usr)$/
/** An image usually has code or migrations in these folders. */
const CODE_FOLDER = /\/(app|src|dist|public|html|conf(ig|\.d)?|db|database|prisma)$/
/** Each question about a file takes some milliseconds. After so many, all other paths count as data. */
const QUESTIONS_MAX = 100
/** The engine fills a new volume from the image within this time. */
const FILL_MS = 60_000

/** Lists containers, the last started first. @throws EngineError, EngineUnreachableError */
export async function listContainers(
  engine: DockerClient,
  ...filters: readonly Record<string, readonly string[]>[]
): Promise<InspectedContainer[]> {
  const lists = filters.map(filter =>
    engine.ask('GET', '/containers/json', Created.array(), {
      query: { all: 1, filters: JSON.stringify(filter) },
    }),
  )
  const ids = (await Promise.all(lists)).flat()
  const all = await Promise.all(ids.map(({ Id }) => inspect(engine, Id).catch(ignoreMissing)))
  return all.filter(found => found !== undefined).sort((a, b) => startedAtMs(b) - startedAtMs(a))
}

export function inspect(engine: DockerClient, id: string): Promise<InspectedContainer> {
  return engine.ask('GET', `/containers/${id}/json`, InspectedContainer)
}

/** Returns the key of the instance that has a container now. A label cannot change, so the name says that. */
export function keyOf({ Name, Config }: InspectedContainer): string {
  const { [LABELS.service]: key = '', [LABELS.options]: options } = Config.Labels ?? {}
  return (options && /^\/?(.+)-[0-9a-f]+$/.exec(Name)?.[1]) || key
}

export function recordIn({ Config }: InspectedContainer): ProcessRecord | undefined {
  return parseRecord(Config.Labels?.[LABELS.record] ?? '')
}

export function ipOf({ NetworkSettings }: InspectedContainer): string | undefined {
  const addresses = Object.values(NetworkSettings?.Networks ?? {}).map(network => network.IPAddress)
  return [NetworkSettings?.IPAddress, ...addresses].find(Boolean)
}

export function hasRun(container: InspectedContainer): boolean {
  return startedAtMs(container) > 0
}

export function isAside({ Name }: InspectedContainer): boolean {
  return Name.replace('/', '').startsWith(ASIDE_PREFIX)
}

/** Returns the volumes that the engine has made for an image's own `VOLUME`. */
export function anonymousVolumesOf({ Mounts, HostConfig }: InspectedContainer) {
  const named = (HostConfig.Binds ?? []).map(bind => bind.replace(/:.*/, ''))
  return Mounts.filter(({ Name }) => /^[0-9a-f]{64}$/.test(Name) && !named.includes(Name))
}

/** Returns the image's own volumes that hold data. One that this agent cannot read counts, too, unless it is temporary. */
export async function dataInVolumes(container: InspectedContainer, given: NamedPaths) {
  const named = withOwnPaths(container, given)
  const createdMs = Date.parse(container.Created)
  const filledMs = Math.min(startedAtMs(container), createdMs + FILL_MS)
  const isWritten = [
    '(',
    '-newermt',
    `@${createdMs / 1e3}`,
    '-o',
    '-newerct',
    `@${filledMs / 1e3}`,
    ')',
  ]
  const found: (WrittenPath & { volume: string })[] = []
  for (const { Name: volume, Source: folder, Destination: path } of anonymousVolumesOf(container)) {
    const isInherited = container.HostConfig.Mounts?.some(({ Source }) => Source === volume)
    // The next settings may keep only a part of the volume.
    const parts = named.kept.filter(part => part !== path && isWithin(path, part))
    for (const part of [...parts, path].filter(each => mayHoldData(each, named))) {
      const isOwn = (file: string) => (parts.find(each => isWithin(each, file)) ?? path) === part
      const [file] = await findFiles(folder, {
        tests: isInherited ? [] : isWritten,
        isWanted: each => isOwn(`${path}/${each}`) && isData(`${path}/${each}`, named),
        countMax: 1,
      }).catch(() => (isData(part, named) ? [''] : []))
      // Redis has its data in memory, and may write it only when it stops.
      const willSave =
        container.State.Running && named.kept.includes(path) && runsServerAt(container, part)
      if (file !== undefined || willSave)
        found.push({ path: part, example: posix.join(path, file ?? ''), kind: 'volume', volume })
    }
  }
  return found
}

/** Returns the data in a container's own file system, which `docker diff` lists. @throws EngineError, EngineUnreachableError */
export async function dataInLayer(
  engine: DockerClient,
  container: InspectedContainer,
  named: NamedPaths,
) {
  const { Id, Mounts, Config } = container
  const changes = (await engine.ask('GET', `/containers/${Id}/changes`, Changes)) ?? []
  const parents = new Set(changes.map(({ Path }) => posix.dirname(Path)))
  const added = new Set(changes.flatMap(({ Path, Kind }) => (Kind === ADDED ? Path : [])))
  const targets = Mounts.map(({ Destination }) => Destination)
  const leaves = changes
    .flatMap(({ Path, Kind }) => (Kind === DELETED || parents.has(Path) ? [] : Path))
    .filter(path => !path.endsWith('/docker-init') && !targets.some(target => isWithin(target, path)))
  const taken = new Set([Config.WorkingDir, ...targets.flatMap(foldersAbove)])
  const groups = groupData(leaves, withOwnPaths(container, named), folders =>
    folders.find(
      folder =>
        (added.has(folder) || (folder === folders.at(-1) && !CODE_FOLDER.test(folder))) &&
        !taken.has(folder) &&
        !SYSTEM_FOLDER.test(folder),
    ),
  )
  let questions = 0
  const found: typeof groups = []
  for (const group of groups)
    for (const example of group.files)
      if (++questions > QUESTIONS_MAX || (await isFile(engine, Id, example))) {
        found.push({ ...group, example })
        break
      }
  return found
}

/**
 * Removes a container that has ended, and its anonymous volumes. The engine keeps those that another container has.
 * @param kept the volumes that stay anyway
 * @throws EngineError, EngineUnreachableError
 */
export async function removeContainer(
  engine: DockerClient,
  container: InspectedContainer,
  kept: readonly string[] = [],
): Promise<void> {
  await engine.tell('DELETE', `/containers/${container.Id}`).catch(ignoreMissing)
  for (const { Name } of anonymousVolumesOf(container))
    if (!kept.includes(Name)) await engine.tell('DELETE', `/volumes/${Name}`).catch(() => undefined)
}

export function runsServerAt({ Config }: InspectedContainer, target: string): boolean {
  const env = Object.fromEntries((Config.Env ?? []).map(pair => pair.split('=')))
  const command = Config.Cmd ?? Config.Entrypoint ?? []
  return serverMountsOf({ image: Config.Image, command, env, volumes: [`any:${target}`] }).length > 0
}

export function isMissing(failure: unknown): boolean {
  return failure instanceof EngineError && failure.status === 404
}

export function ignoreMissing(failure: unknown): undefined {
  if (!isMissing(failure)) throw failure
}

function withOwnPaths(container: InspectedContainer, { kept, ephemeral }: NamedPaths): NamedPaths {
  const all = [...ephemeral, ...(recordIn(container)?.ephemeral ?? [])]
  const mounted = mountsOf({ volumes: container.HostConfig.Binds ?? [] }).map(({ target }) => target)
  return {
    kept: kept.filter(path => !mounted.includes(path)),
    ephemeral: all.map(path => posix.resolve('/', container.Config.WorkingDir ?? '', path)),
  }
}

/** False for a folder, a link or a socket. The engine tells Go's `FileMode`, whose high bits are the type. */
async function isFile(engine: DockerClient, id: string, path: string): Promise<boolean> {
  const response = await engine
    .stream('HEAD', `/containers/${id}/archive`, { query: { path } })
    .catch(ignoreMissing)
  if (response === undefined) return false
  const stat = Buffer.from(String(response.resume().headers['x-docker-container-path-stat']), 'base64')
  return z.object({ mode: z.int() }).parse(JSON.parse(stat.toString())).mode < 2 ** 24
}

function startedAtMs({ State }: InspectedContainer): number {
  return Math.max(0, Date.parse(State.StartedAt) || 0)
}

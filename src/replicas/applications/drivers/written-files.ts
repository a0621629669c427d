/** Finds the data that an application has written outside of its volumes. It changes nothing. */
import { existsSync, lstatSync, readdirSync, readFileSync, realpathSync } from 'node:fs'
import { join, resolve } from 'node:path'
import type { DockerClient, InspectedContainer } from '../../../base/docker/index.ts'
import { groupBy, messageOf } from '../../../base/tools/index.ts'
import { applicationOf, shortNameOf } from '../../../cluster/tags/tags.ts'
import {
  dataInLayer,
  dataInVolumes,
  findFiles,
  groupData,
  hasRun,
  isAside,
  isData,
  LABELS,
  listContainers,
  type NamedPaths,
  type WrittenPath,
} from '../../../host/supervisor/index.ts'
import { isProcessTree, pathsOf, type Release, type WrittenFiles } from '../schema.ts'
import { type NamedByService, namedPathsIn, PROCESSES, serviceOfReplica } from '../written-files.ts'
import { readReleaseIfAny, savedOrNothing } from './files.ts'

/** One application on this host. */
export interface DataPlace {
  readonly stateDir: string
  readonly application: string
  readonly engine: DockerClient
}

const PATHS_MAX = 1_000
/** A folder with such a file must change with each release, so it cannot be kept as a whole. An index often only hides a folder. */
const CODE =
  /(?<!(^|\/)index)\.(php|html?)$|\.([cm]?[jt]sx?|py|rb|go|rs|java|jar|exs?|sh|sql|prisma|s?css)$/
const NO_PATHS: NamedPaths = { kept: [], ephemeral: [] }

/**
 * Looks at the processes, and at the last container of each replica. After a stop or a removal, it finds what they have left.
 * Never rejects: the result has each problem.
 * @param named the paths in the next settings. Those of the settings that have written always count
 */
export async function findWrittenFiles(
  place: DataPlace,
  named: NamedByService = {},
): Promise<WrittenFiles[]> {
  const look = (replica: string, paths: Promise<readonly WrittenPath[]>): Promise<WrittenFiles> =>
    paths.then(
      all => ({
        replica,
        paths: all.slice(0, PATHS_MAX).map(({ path, example, kind }) => ({ path, example, kind })),
      }),
      failure => ({ replica, paths: [], problem: messageOf(failure) }),
    )
  const [release, layer] = [lastReleaseOf(place), lastLayerOf(place)]
  const looks = layer ? [look(PROCESSES, dataOfLayer(layer, release, named[PROCESSES]))] : []
  if (layer) looks.push(look(PROCESSES, checkTemporary(layer, [named, namedPathsIn(release)])))
  const images = Object.entries(release?.settings.services ?? {}).filter(([, { image }]) => image)
  const mayBePurged = release === undefined && Object.keys(named).some(name => name !== PROCESSES)
  try {
    for (const [replica, [last]] of images.length > 0 || mayBePurged ? await containersOf(place) : [])
      if (last && !isAside(last))
        looks.push(look(replica, dataOfContainer(place, last, named[serviceOfReplica(replica)])))
  } catch (failure) {
    looks.push(...images.map(([name]) => look(shortNameOf(name), Promise.reject(failure))))
  }
  return (await Promise.all(looks)).filter(({ paths, problem }) => paths.length > 0 || problem)
}

/** Maps each replica, such as `web.2`, to its containers, the last started first. @throws the engine's errors */
export async function containersOf({ stateDir, application, engine }: DataPlace) {
  const all = await listContainers(engine, {
    label: [`${LABELS.agent}=${join(stateDir, 'services')}`],
    name: [`${application}_`],
  })
  const keyOf = ({ Config }: InspectedContainer) => Config.Labels?.[LABELS.service] ?? ''
  const own = all.filter(
    each =>
      hasRun(each) && applicationOf(keyOf(each)) === application && !keyOf(each).endsWith('.predeploy'),
  )
  return groupBy(own, each => shortNameOf(keyOf(each)).replace(/\.(b|run)$/, ''))
}

export async function dataOfContainer(
  { engine }: DataPlace,
  container: InspectedContainer,
  named = NO_PATHS,
) {
  return [...(await dataInVolumes(container, named)), ...(await dataInLayer(engine, container, named))]
}

/** Returns the folder of the layer in which the processes have last run, unless its files are set aside. */
export function lastLayerOf(place: DataPlace): string | undefined {
  const paths = pathsOf(place.stateDir, place.application)
  const id = lastReleaseOf(place)?.writableLayer
  if (id === undefined || !existsSync(paths.layer(id))) return undefined
  if (completeReleasesOf(place)[0]?.origin) return realpathSync(paths.layer(id))
  // The link can lead to a new layer already.
  const layers = readdirSync(paths.layers)
    .filter(name => name.startsWith(`${id}.`))
    .sort()
    .map(paths.layer)
  const last = layers.findLast(layer => existsSync(`${layer}/complete`))
  return last && !existsSync(`${last}/aside`) ? last : undefined
}

/** @param release has run in the layer. @throws if the files cannot be listed */
export async function dataOfLayer(layer: string, release: Release | undefined, given = NO_PATHS) {
  const own = namedPathsIn(release)[PROCESSES]?.ephemeral ?? []
  const named = { kept: given.kept, ephemeral: [...given.ephemeral, ...own] }
  const [isReleased, folderOf] = [releasedFilesOf(layer), folderChooserFor(`${layer}/lower`)]
  const seen = new Set<string>()
  // A folder can have millions of files. One is enough.
  const isWanted = (path: string) => {
    const [group] = groupData([path], named, folderOf)
    if (group === undefined || (group.kind === 'folder' && seen.has(group.path)) || isReleased(path))
      return false
    seen.add(group.path)
    return true
  }
  const countMax = PATHS_MAX
  const inHome = await findFiles(`${layer}/current/home`, {
    isWanted: path => isWanted(`~/${path}`),
    countMax,
  })
  const inCode = await findFiles(`${layer}/files`, { isWanted, countMax })
  if (Math.max(inHome.length, inCode.length) === countMax)
    throw new Error(`there are too many places, such as ${inCode[0] ?? inHome[0]}. Name their folder`)
  const groups = groupData([...inCode, ...inHome.map(path => `~/${path}`)], named, folderOf)
  const odd =
    inCode.find(path => /^~(\/|$)/.test(path)) ??
    groups.find(({ path }) => path.includes('\uFFFD'))?.path
  if (odd !== undefined) throw new Error(`no setting can name the path ${odd}`)
  return groups
}

/** Some applications have their database in /tmp by default, where no volume can keep it. @throws if there is one */
async function checkTemporary(layer: string, named: readonly NamedByService[]): Promise<[]> {
  const ephemeral = named.flatMap(each => each[PROCESSES]?.ephemeral ?? [])
  const isWanted = (name: string) => isData(`/tmp/${name}`, { kept: [], ephemeral })
  const [name] = await findFiles(`${layer}/current/tmp`, { isWanted, countMax: 1 })
  if (name === undefined) return []
  throw new Error(
    `it has the database /tmp/${name}, which a deploy DELETES. Copy it to $DATA_DIR with muster run, and let the application look there. If it is no data, write: ephemeral: [/tmp/${name}]`,
  )
}

function completeReleasesOf({ stateDir, application }: DataPlace): (Release | undefined)[] {
  return savedOrNothing(stateDir, application).complete.map(({ release }) =>
    readReleaseIfAny(stateDir, application, release),
  )
}

function lastReleaseOf(place: DataPlace): Release | undefined {
  return completeReleasesOf(place).find(release => release?.origin)
}

/** A layer also has files that were only opened for writing, and the assets of other releases. Without an overlay, it has all files. */
function releasedFilesOf(layer: string): (path: string) => boolean {
  const folder = resolve(layer, '../../trees')
  const trees = readdirSync(folder).filter(isProcessTree)
  const assets = new Set(
    existsSync(`${layer}/assets`) ? readFileSync(`${layer}/assets`, 'utf8').split('\0') : [],
  )
  const stampOf = (path: string) => {
    const stat = existsSync(path) ? lstatSync(path, { throwIfNoEntry: false }) : undefined
    return stat && `${stat.size} ${Math.floor(stat.mtimeMs / 1_000)}`
  }
  return path => {
    const own = stampOf(`${layer}/files/${path}`)
    return (
      assets.has(path) ||
      (own !== undefined && trees.some(tree => stampOf(`${folder}/${tree}/files/${path}`) === own))
    )
  }
}

/** Chooses the highest folder that the release leaves empty, or else the file's own folder if it has no code. */
function folderChooserFor(tree: string) {
  const known = new Map<string, 'empty' | 'files' | 'code'>()
  const contentOf = (folder: string): 'empty' | 'files' | 'code' => {
    if (!existsSync(`${tree}/${folder}/.`)) return 'empty'
    const all = known.has(folder)
      ? [known.get(folder)]
      : readdirSync(`${tree}/${folder}`, { withFileTypes: true }).map(entry => {
          if (entry.isDirectory()) return contentOf(`${folder}/${entry.name}`)
          return entry.name.startsWith('.') ? 'empty' : CODE.test(entry.name) ? 'code' : 'files'
        })
    const content = all.includes('code') ? 'code' : all.includes('files') ? 'files' : 'empty'
    known.set(folder, content)
    return content
  }
  return (folders: readonly string[]) =>
    folders.find(
      folder =>
        folder !== '~' &&
        (contentOf(folder) === 'empty' || (folder === folders.at(-1) && contentOf(folder) === 'files')),
    )
}

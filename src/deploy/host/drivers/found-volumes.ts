/** Describes this host's volumes for the planner. It changes nothing. */
import {
  hasFiles,
  measure,
  readImageId,
  readPostgresMajor,
  type Volumes,
  type VolumeState,
} from '../../../host/volumes/index.ts'
import {
  applicationsIn,
  type DataPlace,
  readRunning,
  readVolumes,
} from '../../../replicas/applications/index.ts'
import type { Agent } from '../../protocol/survey.ts'

/**
 * Looks at the volumes in the table, and at those of the next release. If Docker doesn't answer, its volumes are left out.
 * @param next maps each volume of the next release to the pulled images that will run on it
 * @param measured the volumes whose size is needed
 * @param copied the volumes whose copy is already staged
 */
export async function findVolumes(
  place: DataPlace,
  next: Readonly<Record<string, readonly string[]>>,
  measured: readonly string[] = [],
  copied: readonly string[] = [],
): Promise<Agent['found']> {
  const { stateDir, application, volumes } = place
  volumes.readRecords() // a damaged file must stop the deploy, instead of hiding the volumes
  const known = readVolumes(stateDir, application).volumes.map(({ name }) => name)
  const found: Agent['found'] = {}
  for (const name of new Set([...known, ...Object.keys(next)])) {
    const state = await volumes.inspect(name).catch(() => undefined)
    if (state === undefined) continue
    const { directory, exists, record } = state
    const isFilled = directory ? await hasFiles(directory) : exists
    const images = Object.hasOwn(next, name) ? (next[name] ?? []) : []
    const newImage = isFilled && !state.isLost ? await findNewImage(volumes, state, images) : undefined
    const bytes = directory && measured.includes(name) ? await measure(directory) : Infinity
    found[name] = {
      hasFiles: isFilled,
      isLost: state.isLost || !exists,
      obstacle: await volumes.findObstacle(state).catch(() => undefined),
      newImage,
      lacksBytes:
        newImage && (copied.includes(name) ? 0 : await volumes.measureMissingRoom(state, 'staging')),
      sharedWith: findSharers(place, name),
      credentials: record?.credentials,
      bytes: Number.isFinite(bytes) ? bytes : undefined,
      postgresMajor: newImage && directory && (await readPostgresMajor(directory)),
    }
  }
  return found
}

async function findNewImage({ docker }: Volumes, { record }: VolumeState, images: readonly string[]) {
  const tried = record?.images ?? []
  const server = tried.find(({ isServer }) => isServer)
  if (images.length === 0 || tried.length === 0) return undefined
  const isUnknown = images.some(image => tried.every(({ name }) => name !== image))
  if (isUnknown || (server && !images.includes(server.name))) return 'name'
  return server && (await readImageId(docker, server.name)) !== server.id ? 'tag' : undefined
}

function findSharers({ stateDir, application, volumes }: DataPlace, name: string): string[] {
  const writesThere = (other: string) =>
    Object.values(readRunning(stateDir, other)?.settings.services ?? {}).some(({ mounts = [] }) =>
      mounts.some(({ volume }) => volumes.overlaps(name, volume)),
    )
  return name.startsWith('/')
    ? applicationsIn(stateDir).filter(each => each !== application && writesThere(each))
    : []
}

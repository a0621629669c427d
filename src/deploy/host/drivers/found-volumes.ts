/** Describes this host's volumes for the planner, without changing them. */
import {
  hasFiles,
  measureDirectoryUsage,
  readImageId,
  readPostgresMajorVersion,
  type Volumes,
  type VolumeState,
} from '../../../host/volumes/index.ts'
import {
  listApplications,
  type ApplicationStorage,
  readRunningRelease,
  readVolumes,
} from '../../../replicas/applications/index.ts'
import type { Agent } from '../../protocol/survey.ts'

/**
 * Inspects the volumes that are recorded on this host, and those that the next release uses. If Docker
 * doesn't respond, its volumes are omitted.
 * @param next Maps each volume of the next release to the images, already pulled, that will use it.
 * @param measured The volumes whose size should be measured.
 * @param copied The volumes for which a copy is already staged.
 */
export async function inspectVolumes(
  storage: ApplicationStorage,
  next: Readonly<Record<string, readonly string[]>>,
  measured: readonly string[] = [],
  copied: readonly string[] = [],
): Promise<Agent['found']> {
  const { stateDir, application, volumes } = storage
  // Throws if the file is damaged, which must stop the deploy rather than hide the volumes.
  volumes.readRecords()
  const known = readVolumes(stateDir, application).volumes.map(({ name }) => name)
  const found: Agent['found'] = {}
  for (const name of new Set([...known, ...Object.keys(next)])) {
    const state = await volumes.inspect(name).catch(() => undefined)
    if (state === undefined) continue
    const { directory, exists, record } = state
    const isFilled = directory ? await hasFiles(directory) : exists
    const images = Object.hasOwn(next, name) ? (next[name] ?? []) : []
    const newImage = isFilled ? await detectImageChange(volumes, state, images) : undefined
    const bytes =
      directory && measured.includes(name) ? await measureDirectoryUsage(directory) : Infinity
    found[name] = {
      hasFiles: isFilled,
      isLost: state.isLost || !exists,
      lostAfterDeploy: record?.lostAfterDeploy,
      obstacle: await volumes.findRenameObstacle(state).catch(() => undefined),
      newImage,
      lacksBytes:
        newImage &&
        (copied.includes(name) ? 0 : await volumes.measureMissingSpaceForCopy(state, 'staging')),
      sharedWith: listApplicationsSharingPath(storage, name),
      unservedCopyOf: volumes.readUnserved(name),
      credentials: record?.credentials,
      bytes: Number.isFinite(bytes) ? bytes : undefined,
      postgresMajor: newImage && directory && (await readPostgresMajorVersion(directory)),
    }
  }
  return found
}

/**
 * Lists the bind mounts whose paths an application could change if the next release ran on this host.
 * @param lines The `volumes` settings of the next release's containers on this host.
 */
export function findUnsafeMounts(
  { stateDir, application, volumes }: ApplicationStorage,
  lines: readonly string[],
): Agent['unsafeMounts'] {
  if (lines.length === 0) return []
  const others = listApplications(stateDir)
    .filter(name => name !== application)
    .flatMap(name => Object.values(readRunningRelease(stateDir, name)?.settings.services ?? {}))
    .flatMap(service => service.volumes ?? [])
  return volumes.findUnsafeMounts(lines, others)
}

/**
 * Checks whether the next release would run a different image on this volume than before.
 * @returns `name` if an image name changed, `tag` if the database's image has the same name but its tag
 *   now points to another image, and undefined otherwise
 */
async function detectImageChange(
  { docker }: Volumes,
  { record }: VolumeState,
  images: readonly string[],
) {
  const tried = record?.images ?? []
  const server = tried.find(({ isServer }) => isServer)
  if (images.length === 0 || tried.length === 0) return undefined
  const isUnknown = images.some(image => tried.every(({ name }) => name !== image))
  if (isUnknown || (server && !images.includes(server.name))) return 'name'
  return server && (await readImageId(docker, server.name)) !== server.id ? 'tag' : undefined
}

function listApplicationsSharingPath(
  { stateDir, application, volumes }: ApplicationStorage,
  name: string,
): string[] {
  const writesThere = (other: string) =>
    Object.values(readRunningRelease(stateDir, other)?.settings.services ?? {}).some(
      ({ mounts = [] }) => mounts.some(({ volume }) => volumes.overlaps(name, volume)),
    )
  return name.startsWith('/')
    ? listApplications(stateDir).filter(each => each !== application && writesThere(each))
    : []
}

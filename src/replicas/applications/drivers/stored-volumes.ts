/** Lists the volumes of an application that actually exist on this host, without changing anything. */
import { toShortName } from '../../../cluster/tags/tags.ts'
import {
  type AppDirectory,
  DATA_DIR,
  hasFiles,
  isBindMount,
  isWithin,
  parseMount,
} from '../../../host/volumes/index.ts'
import type { StoredVolume } from '../responses.ts'
import type { Release } from '../schema.ts'
import type { ApplicationStorage } from './application-storage.ts'
import { findReadProblem, readRunningRelease, readVolumes } from './application-files.ts'

/**
 * Lists the application's volumes on this host, including any that aren't in the volume table. Doesn't
 * measure their sizes.
 * @param ip this host's address in the cluster
 * @param signal aborts the request to Docker
 */
export async function findStoredVolumes(storage: ApplicationStorage, ip: string, signal: AbortSignal) {
  const { stateDir, application, volumes } = storage
  const tableVolumes = readVolumes(stateDir, application).volumes.filter(volume => volume.ip === ip)
  const running = readRunningRelease(stateDir, application)
  const withoutUsers = findReadProblem(stateDir, application) === undefined ? 'unused' : 'unknown'
  const inDocker = await volumes.listInDocker(signal).catch(() => undefined)
  const names = new Set([...tableVolumes.map(({ name }) => name), ...(inDocker ?? []), DATA_DIR])
  const stored: (StoredVolume & { readonly directory: AppDirectory | undefined })[] = []
  for (const name of [...names].sort()) {
    const canAsk = inDocker !== undefined || name === DATA_DIR || isBindMount(name)
    const state = canAsk ? await volumes.inspect(name).catch(() => undefined) : undefined
    const directory = state?.directory
    const generation = tableVolumes.find(volume => volume.name === name)?.generation
    const volume = { name, generation, folder: state && volumes.describeLocation(state), directory }
    const hasData =
      name === DATA_DIR ? directory && (await hasFiles(directory)) : state?.exists !== false
    if (!hasData && generation === undefined) continue
    const usedBy = listServicesUsingVolume(volume, running)
    if (usedBy.length > 0) stored.push({ ...volume, usedBy, state: state?.isLost ? 'lost' : 'used' })
    else if (hasData) stored.push({ ...volume, usedBy, state: withoutUsers })
  }
  return stored
}

/** Returns the names of the release's services that read from or write to a volume. */
export function listServicesUsingVolume(
  { name, generation, folder }: Pick<StoredVolume, 'name' | 'generation' | 'folder'>,
  release: Release | undefined,
): string[] {
  return Object.entries(release?.settings.services ?? {}).flatMap(([fullName, service]) => {
    const sources = (service.volumes ?? []).map(line => parseMount(line).volume)
    const isMounted = sources.some(source =>
      isBindMount(source) ? isWithin(folder ?? name, source) : toShortName(source) === name,
    )
    // Every process gets a `DATA_DIR`. If no service has ever declared `data` on this host, any of the
    // processes may have written the files in it.
    const isUndeclared = name === DATA_DIR && generation === undefined && service.image === undefined
    const isWriter = service.mounts?.some(({ volume, isReadOnly }) => volume === name && !isReadOnly)
    return isMounted || isUndeclared || isWriter ? toShortName(fullName) : []
  })
}

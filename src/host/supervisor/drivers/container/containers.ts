/** The labels and names by which an agent recognizes its containers. */
import {
  type DockerClient,
  ignoreDockerNotFound,
  type InspectedContainer,
  startedAtMs,
} from '../../../../base/docker/index.ts'
import { parseMount, renameOrDelete } from '../../../volumes/index.ts'
import { parseRecord, type ProcessRecord } from '../process/record.ts'

export const LABELS = {
  /** The supervisor's directory, which distinguishes several agents on one host. */
  agent: 'muster.agent',
  /** The key of the instance for which the container was created. */
  service: 'muster.service',
  /** A copy of the `ProcessRecord`, for use if the record file is missing. */
  record: 'muster.record',
  /** A digest of the options with which the container was created. */
  options: 'muster.options',
}
/** The name prefix of containers that have been set aside. Such a container is never started again. */
export const ASIDE_PREFIX = 'aside.'

/**
 * Returns the key of the instance that currently owns a container. The key is taken from the
 * container's name if possible, because a container can be renamed but its labels can't change.
 */
export function parseInstanceKey({ Name, Config }: InspectedContainer): string {
  const { [LABELS.service]: key = '', [LABELS.options]: options } = Config.Labels ?? {}
  return (options && /^\/?(.+)-[0-9a-f]+$/.exec(Name)?.[1]) || key
}

export function parseRecordLabel({ Config }: InspectedContainer): ProcessRecord | undefined {
  return parseRecord(Config.Labels?.[LABELS.record] ?? '')
}

export function findContainerIp({ NetworkSettings }: InspectedContainer): string | undefined {
  const addresses = Object.values(NetworkSettings?.Networks ?? {}).map(network => network.IPAddress)
  return [NetworkSettings?.IPAddress, ...addresses].find(Boolean)
}

export function hasRun(container: InspectedContainer): boolean {
  return startedAtMs(container) > 0
}

export function isSetAside({ Name }: InspectedContainer): boolean {
  return Name.replace('/', '').startsWith(ASIDE_PREFIX)
}

/**
 * Returns the anonymous volumes that Docker created for the `VOLUME` instructions of a container's
 * image.
 */
export function listAnonymousVolumes({ Mounts, HostConfig }: InspectedContainer) {
  const named = (HostConfig.Binds ?? []).map(bind => parseMount(bind).volume)
  return Mounts.filter(({ Name }) => /^[0-9a-f]{64}$/.test(Name) && !named.includes(Name))
}

/**
 * Removes a stopped container and its anonymous volumes. Docker keeps any volume that another container
 * still uses.
 * @param kept the names of volumes to keep in any case
 * @throws DockerError, DockerUnreachableError
 */
export async function removeContainer(
  docker: DockerClient,
  container: InspectedContainer,
  kept: readonly string[] = [],
): Promise<void> {
  await docker.execute('DELETE', `/containers/${container.Id}`).catch(ignoreDockerNotFound)
  for (const { Name } of listAnonymousVolumes(container))
    if (!kept.includes(Name))
      await renameOrDelete({ deleteDockerVolume: Name, docker }).catch(() => undefined)
}

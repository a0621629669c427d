/** The labels and names by which an agent knows its containers. */
import {
  type DockerClient,
  ignoreMissing,
  type InspectedContainer,
  startedAtMs,
} from '../../../../base/docker/index.ts'
import { parseMount, renameOrDelete } from '../../../volumes/index.ts'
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
}
/** No container with this beginning of its name starts again. */
export const ASIDE_PREFIX = 'aside.'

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
  const named = (HostConfig.Binds ?? []).map(bind => parseMount(bind).volume)
  return Mounts.filter(({ Name }) => /^[0-9a-f]{64}$/.test(Name) && !named.includes(Name))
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
    if (!kept.includes(Name))
      await renameOrDelete({ deleteDockerVolume: Name, docker: engine }).catch(() => undefined)
}

/** Finds the volumes and the containers of one application on this host. */
import { join } from 'node:path'
import { type InspectedContainer, listContainers } from '../../../base/docker/index.ts'
import { getApplicationPrefix, toShortName } from '../../../cluster/tags/tags.ts'
import { hasRun, LABELS } from '../../../host/supervisor/index.ts'
import { type Container, Volumes } from '../../../host/volumes/index.ts'
import { applicationPaths, applicationUserName } from '../schema.ts'
import { findDatabaseServer } from '../volume-usage.ts'
import { readRunningRelease } from './application-files.ts'

/** Identifies one application on this host, and gives access to its volumes. */
export interface ApplicationStorage {
  readonly stateDir: string
  readonly application: string
  readonly volumes: Volumes
}

export function createApplicationStorage(
  stateDir: string,
  application: string,
  dockerSocket = '/var/run/docker.sock',
): ApplicationStorage {
  const { directory } = applicationPaths(stateDir, application)
  const volumes = new Volumes({
    application,
    directory,
    user: applicationUserName(application),
    dockerSocket,
  })
  return { stateDir, application, volumes }
}

/**
 * Maps each replica name, such as `web.2`, to the replica's containers, most recently started first.
 * @throws if the request to Docker fails
 */
export async function listReplicaContainers({ stateDir, application, volumes }: ApplicationStorage) {
  const all = await listContainers(volumes.docker, {
    label: [`${LABELS.agent}=${join(stateDir, 'services')}`],
    name: [`${application}_`],
  })
  const keyOf = ({ Config }: InspectedContainer) => Config.Labels?.[LABELS.service] ?? ''
  const applicationContainers = all.filter(
    each =>
      hasRun(each) &&
      getApplicationPrefix(keyOf(each)) === application &&
      !keyOf(each).endsWith('.predeploy'),
  )
  return Map.groupBy(applicationContainers, each => toShortName(keyOf(each)).replace(/\.(b|run)$/, ''))
}

/**
 * Returns the running container of the database server that uses a volume, or undefined if there is
 * none.
 * @throws if the request to Docker fails
 */
export async function findRunningDatabaseContainer(
  storage: ApplicationStorage,
  volume: string,
): Promise<Container | undefined> {
  const server = findDatabaseServer(volume, readRunningRelease(storage.stateDir, storage.application))
  if (server === undefined) return undefined
  const [container] = (await listReplicaContainers(storage)).get(toShortName(server.name)) ?? []
  return container?.State.Running
    ? { socket: storage.volumes.dockerSocket, id: container.Id }
    : undefined
}

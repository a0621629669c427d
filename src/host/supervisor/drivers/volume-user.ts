import { toShortName } from '../../../cluster/tags/tags.ts'
import { Volumes, type VolumeUser } from '../../volumes/index.ts'
import type { ServiceSpec } from '../spec.ts'

/**
 * Returns the service's name, mounts and volumes in the form that `VolumeGuard` needs. `volumes` is
 * undefined if the service doesn't belong to an application.
 */
export function toVolumeUser(spec: ServiceSpec, dockerSocket: string): VolumeUser {
  const { name, replicaOf = name, mounts = [], application, applicationFolder, user = '' } = spec
  const lines = spec.volumes ?? []
  if (application === undefined || applicationFolder === undefined)
    return { service: replicaOf, mounts, lines, volumes: undefined }
  const volumes = new Volumes({ application, directory: applicationFolder, user, dockerSocket })
  return { service: toShortName(replicaOf), mounts, lines, volumes }
}

import * as z from 'zod'
import type { DockerClient } from '../../../../base/docker/index.ts'
import type { ServiceSpec } from '../../spec.ts'
import { canCreateSystemdScopes, toSliceName } from '../process/slices.ts'

const Info = z.object({ CgroupDriver: z.string().optional() })

/**
 * Returns the systemd slice to use as the cgroup parent of an application's container. Returns
 * undefined if the service isn't an application's container, or if Docker doesn't manage cgroups
 * through systemd, as is the case with cgroups v1.
 * @throws DockerError, DockerUnreachableError
 */
export async function readCgroupParent(
  { application, image }: ServiceSpec,
  docker: DockerClient,
): Promise<string | undefined> {
  if (application === undefined || image === undefined || !canCreateSystemdScopes()) return undefined
  const { CgroupDriver } = await docker.requestJson('GET', '/info', Info)
  return CgroupDriver === 'systemd' ? toSliceName(application) : undefined
}

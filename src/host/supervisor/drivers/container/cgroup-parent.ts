import * as z from 'zod'
import type { DockerClient } from '../../../../base/docker/index.ts'
import type { ServiceSpec } from '../../spec.ts'
import { hasSlices, sliceOf } from '../process/slices.ts'

const Info = z.object({ CgroupDriver: z.string().optional() })

/**
 * Returns the slice for a container of an application. Undefined if the engine makes its cgroups without systemd,
 * as Docker does with version 1.
 * @throws EngineError, EngineUnreachableError
 */
export async function cgroupParentOf(
  { application, image }: ServiceSpec,
  engine: DockerClient,
): Promise<string | undefined> {
  if (application === undefined || image === undefined || !hasSlices()) return undefined
  const { CgroupDriver } = await engine.ask('GET', '/info', Info)
  return CgroupDriver === 'systemd' ? sliceOf(application) : undefined
}

/** The setting `services.NAME.scale`. */
import * as z from 'zod'
import { DOWN_AFTER_MS, HOST_REPLICAS_MAX, REPLICAS_MAX } from '../../base/tools/index.ts'
import {
  checkReplicaLimits,
  conflict,
  count,
  replicaConcurrency,
  replicaLimits,
  settings,
} from '../../base/tools/schema.ts'

const scaleSettings = settings({
  ...replicaLimits,
  min: replicaLimits.min
    .optional()
    .describe(`${replicaLimits.min.description} Needed without \`per_host\`.`),
  max: replicaLimits.max
    .optional()
    .describe(`${replicaLimits.max.description} Needed without \`per_host\`.`),
  max_per_host: count(HOST_REPLICAS_MAX)
    .min(1)
    .optional()
    .describe(
      'The highest number of replicas on this host. Default: as many as its memory allows; with a fixed port 1.',
    ),
  concurrency: replicaConcurrency.describe(
    "The requests that a replica works on at once: workers × threads. Only servers with worker slots need it. Further requests then wait in the balancer. Default: the pool's `max_connections`.",
  ),
  per_host: count(HOST_REPLICAS_MAX)
    .min(1)
    .optional()
    .describe(
      'Exactly this many replicas on each host that has the service, instead of the other keys of `scale`. They are called `web`, `web.2`, `web.3` … More than one need an image, or `port: auto`.',
    ),
})

/** The limits of replicas that the hosts of a cluster share. */
export interface ServiceScale extends Omit<z.output<typeof scaleSettings>, 'per_host'> {
  readonly min: number
  readonly max: number
  readonly down_after: number
}

interface PerHost {
  readonly per_host: number
}

export const serviceScale = z
  .union(
    [count(REPLICAS_MAX), scaleSettings],
    'takes a number, or a map with min and max, or with per_host',
  )
  .transform((given, context): ServiceScale | PerHost => {
    const { per_host, ...limits }: z.output<typeof scaleSettings> =
      typeof given === 'number' ? { min: given, max: given } : given
    const report = (key: string, message: string) => context.issues.push(conflict([key], message))
    if (per_host !== undefined) {
      for (const key of Object.keys(limits))
        report(
          key,
          'is for replicas that the hosts share, and "per_host" is a fixed number on each host. Write only one of them',
        )
      return { per_host }
    }
    const { min, max } = limits
    if (min === undefined || max === undefined) {
      report(min === undefined ? 'min' : 'max', 'is missing. Write "min" and "max", or only "per_host"')
      return z.NEVER
    }
    const scale = { ...limits, min, max, down_after: limits.down_after ?? DOWN_AFTER_MS }
    checkReplicaLimits(scale, context)
    return scale
  })

/** Returns the limits of shared replicas, or else the fixed number of replicas on this host. */
export function splitScale(scale: ServiceScale | PerHost | undefined): {
  readonly shared: ServiceScale | undefined
  readonly perHost: number
} {
  if (scale !== undefined && 'min' in scale) return { shared: scale, perHost: 1 }
  return { shared: undefined, perHost: scale?.per_host ?? 1 }
}

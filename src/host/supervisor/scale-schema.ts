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
    .describe(`${replicaLimits.min.description} Required unless \`per_host\` is set.`),
  max: replicaLimits.max
    .optional()
    .describe(`${replicaLimits.max.description} Required unless \`per_host\` is set.`),
  max_per_host: count(HOST_REPLICAS_MAX)
    .min(1)
    .optional()
    .describe(
      "The maximum number of replicas on this host. Default: as many as fit in the host's memory, or 1 if the service has a fixed port.",
    ),
  concurrency: replicaConcurrency.describe(
    "The number of requests that one replica can handle at a time, which is workers × threads. Further requests wait in the load balancer. You only need this for servers that have a fixed number of workers. Default: the pool's `max_connections`.",
  ),
  per_host: count(HOST_REPLICAS_MAX)
    .min(1)
    .optional()
    .describe(
      'Runs exactly this many replicas on every host where the service is configured, named `web`, `web.2`, `web.3` and so on. Use it instead of the other `scale` keys. More than one replica per host requires an image or `port: auto`.',
    ),
})

/** The limits for a service whose replicas are spread across the hosts of a cluster. */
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
    'must be a number, a map with min and max, or a map with per_host',
  )
  .transform((given, context): ServiceScale | PerHost => {
    const { per_host, ...limits }: z.output<typeof scaleSettings> =
      typeof given === 'number' ? { min: given, max: given } : given
    const report = (key: string, message: string) => context.issues.push(conflict([key], message))
    if (per_host !== undefined) {
      for (const key of Object.keys(limits))
        report(
          key,
          'applies to replicas that are spread across hosts, while "per_host" sets a fixed number on every host. Use only one of them',
        )
      return { per_host }
    }
    const { min, max } = limits
    if (min === undefined || max === undefined) {
      report(
        min === undefined ? 'min' : 'max',
        'is missing. Set both "min" and "max", or only "per_host"',
      )
      return z.NEVER
    }
    const scale = { ...limits, min, max, down_after: limits.down_after ?? DOWN_AFTER_MS }
    checkReplicaLimits(scale, context)
    return scale
  })

/**
 * Splits the `scale` setting into the limits for replicas that are spread across hosts (`shared`, if
 * any) and the fixed number of replicas on each host (`perHost`, default 1).
 */
export function splitScale(scale: ServiceScale | PerHost | undefined): {
  readonly shared: ServiceScale | undefined
  readonly perHost: number
} {
  if (scale !== undefined && 'min' in scale) return { shared: scale, perHost: 1 }
  return { shared: undefined, perHost: scale?.per_host ?? 1 }
}

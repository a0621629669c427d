/** The setting `services.NAME.scale`. */
import * as z from 'zod'
import { DOWN_AFTER_MS, HOST_REPLICAS_MAX, REPLICAS_MAX } from '../../base/tools/index.ts'
import {
  checkReplicaLimits,
  count,
  replicaConcurrency,
  replicaLimits,
  settings,
} from '../../base/tools/schema.ts'

const serviceLimits = settings({
  ...replicaLimits,
  max_per_host: count(HOST_REPLICAS_MAX)
    .min(1)
    .optional()
    .describe(
      'The highest number of replicas on this host. Default: as many as its memory allows; with a fixed port 1.',
    ),
  concurrency: replicaConcurrency.describe(
    "The requests that a replica works on at once: workers × threads. Only servers with worker slots need it. Further requests then wait in the balancer. Default: the pool's `max_connections`.",
  ),
})

export const serviceScale = z
  .union([count(REPLICAS_MAX), serviceLimits], 'takes a number, or a map with min and max')
  .transform((given, context) => {
    const scale: z.output<typeof serviceLimits> =
      typeof given === 'number' ? { min: given, max: given } : given
    checkReplicaLimits(scale, context)
    return { ...scale, down_after: scale.down_after ?? DOWN_AFTER_MS }
  })

export type ServiceScale = z.output<typeof serviceScale>

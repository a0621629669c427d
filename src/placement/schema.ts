/** The settings `services.NAME.scale` and `balancer.pools.NAME.scale`. */
import * as z from 'zod'
import { conflict, count, duration, line, settings } from '../base/schema.ts'
import { DOWN_AFTER_MS, HOST_REPLICAS_MAX, REPLICAS_MAX } from './world.ts'

const limits = {
  min: count(REPLICAS_MAX).describe(
    'The lowest number of replicas. With 0, the last one stops when nobody comes, and the next request waits for a start.',
  ),
  max: count(REPLICAS_MAX).describe('The highest number of replicas.'),
  down_after: duration
    .refine(ms => ms >= 1_000 && ms <= 86_400_000, 'takes 1s to 24h')
    .optional()
    .describe('A replica stops when it has not been needed for this long. Default `10m`.'),
}

const concurrency = z.number('takes a number').positive('must be above 0').max(1e6).optional()

function checkLimits({ min, max }: { min: number; max: number }, context: z.RefinementCtx): void {
  if (max < min) context.issues.push(conflict(['max'], `${max} is below min: ${min}`))
}

const serviceLimits = settings({
  ...limits,
  max_per_host: count(HOST_REPLICAS_MAX)
    .min(1)
    .optional()
    .describe(
      'The highest number of replicas on this host. Default: as many as its memory allows; with a fixed port 1.',
    ),
  concurrency: concurrency.describe(
    "The requests that a replica works on at once: workers × threads. Only servers with worker slots need it. Further requests then wait in the balancer. Default: the pool's `max_connections`.",
  ),
})

export const serviceScale = z
  .union([count(REPLICAS_MAX), serviceLimits], 'takes a number, or a map with min and max')
  .transform((given, context) => {
    const scale: z.output<typeof serviceLimits> =
      typeof given === 'number' ? { min: given, max: given } : given
    checkLimits(scale, context)
    return { ...scale, down_after: scale.down_after ?? DOWN_AFTER_MS }
  })

export type ServiceScale = z.output<typeof serviceScale>

export const poolScale = settings({
  ...limits,
  concurrency: concurrency.describe(
    'The requests that a replica works on at once: workers × threads, or about 3 for an event loop. Needed if `max` is above `min`. Default: `max_connections`.',
  ),
  command: line
    .min(1)
    .optional()
    .describe(
      'A command line for `sh` that makes somebody else run `$SCALE_REPLICAS` servers in all. `$SCALE_POOL` is the name of the pool. Not needed if `from` names Swarm, Nomad or Kubernetes.',
    ),
  timeout: duration
    .refine(ms => ms >= 1_000 && ms <= 3_600_000, 'takes 1s to 1h')
    .prefault('2m')
    .describe('The command is killed after this time. It need not wait until the servers are ready.'),
}).transform((given, context) => {
  checkLimits(given, context)
  return { ...given, down_after: given.down_after ?? DOWN_AFTER_MS }
})

export type PoolScale = z.output<typeof poolScale>

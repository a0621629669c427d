import { setFlagsFromString } from 'node:v8'
import { computeLargeClusterDelayMs, type Scope } from '../../base/tools/index.ts'
import type { Serf } from '../../gossip/serf/index.ts'

/**
 * Makes V8 optimize for heap size while the cluster is very large, which saves about 20 MiB. The option
 * is off at other times, because it makes changes to a large pool 2.5 times slower.
 */
export function compactHeapInLargeCluster(serf: Serf, scope: Scope): void {
  let isCompacting = false
  scope.defer(
    serf.onChange(() => {
      const isCrowded = computeLargeClusterDelayMs(serf.members()) > 0
      if (isCrowded === isCompacting) return
      isCompacting = isCrowded
      setFlagsFromString(isCrowded ? '--optimize-for-size' : '--no-optimize-for-size')
    }),
  )
}

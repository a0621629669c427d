import { setFlagsFromString } from 'node:v8'
import { crowdPauseMs, type Scope } from '../../base/tools/index.ts'
import type { Serf } from '../../gossip/serf/index.ts'

/**
 * Makes V8 compact its heap while the cluster has a crowd of members. That saves about 20 MiB. It is off at
 * other times, because it makes a change in a large pool 2.5 times as slow.
 */
export function compactHeapInCrowd(serf: Serf, scope: Scope): void {
  let isCompacting = false
  scope.defer(
    serf.onChange(() => {
      const isCrowded = crowdPauseMs(serf.members()) > 0
      if (isCrowded === isCompacting) return
      isCompacting = isCrowded
      setFlagsFromString(isCrowded ? '--optimize-for-size' : '--no-optimize-for-size')
    }),
  )
}

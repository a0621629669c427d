import { setFlagsFromString } from 'node:v8'
import { crowdPauseMs } from '../../base/tools/index.ts'
import type { NodeContext } from '../components/context.ts'

/**
 * Makes V8 compact its heap while the ring has a crowd of members. That saves about 20 MiB. It is off at
 * other times, because it makes a change in a large pool 2.5 times as slow.
 */
export function compactHeapInCrowd({ serf, scope }: NodeContext): void {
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

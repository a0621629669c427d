import { expect, test } from 'vitest'
import { systemRandom } from '../../../src/base/tools/index.ts'
import { replayOf } from './options.ts'
import { swarm } from '../index.ts'

test.each([
  { members: 3, core: 'serf' },
  { members: 15, core: 'serf' },
  { members: 60, core: 'serf' },
  { members: 100, core: 'memberlist' },
] as const)(
  'a cluster of $members members ($core) with a new random seed converges again after any sequence of faults',
  clusters => {
    const cluster = { ...clusters, seed: systemRandom.below(2 ** 31) }
    expect(swarm(cluster).failure, `replay: ${replayOf(cluster)}`).toBeUndefined()
  },
)

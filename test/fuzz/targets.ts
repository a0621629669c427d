import type { Target } from './target.ts'
import { configTargets } from './targets/config.ts'
import { memberlistTargets } from './targets/memberlist.ts'
import { rpcTargets } from './targets/rpc.ts'
import { serfTargets } from './targets/serf.ts'

/** Every decoder that an untrusted peer, a member, a disk or an operator can reach. */
export const targets: readonly Target[] = [
  ...memberlistTargets,
  ...serfTargets,
  ...rpcTargets,
  ...configTargets,
]

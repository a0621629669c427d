/** Says why a replica starts, stops or is given up. */
import { ifKnown, say, sentenceMaker, type Sentences } from '../../base/tools/index.ts'
import type { ReplicaCause } from '../placement/index.ts'
import { SERVICE_REASONS, type ServiceMessage } from '../../host/supervisor/sentences.ts'

/** An event of a replica on this host. */
export type ReplicaMessage =
  /** Placement has started or stopped a replica on this host. */
  | {
      readonly code: 'replica-starts' | 'replica-stops'
      readonly replica: string
      readonly cause: ReplicaCause
    }
  /** A replica is ready on its host, but balancers do not use it. */
  | { readonly code: 'replica-unreachable' }

export const REPLICA_SENTENCES: Sentences<ReplicaMessage> = {
  'replica-starts': ({ replica, cause }) =>
    say`replica ${replica} starts${ifKnown`, because ${placementCause(cause)}`}`,
  'replica-stops': ({ replica, cause }) =>
    say`replica ${replica} stops${ifKnown`, because ${placementCause(cause)}`}`,
  'replica-unreachable':
    'it was ready on its host, but the balancers got no good response from it. It may hang, or a firewall may close its port: `port: auto` takes 20000 to 29999',
}

export const toSentence = sentenceMaker<ReplicaMessage | ServiceMessage>({
  code: { ...REPLICA_SENTENCES, ...SERVICE_REASONS },
})

/** Returns undefined for a cause that this version does not know. */
function placementCause(cause: ReplicaCause | undefined): string | undefined {
  switch (cause?.code) {
    case 'too-few':
      return say`the cluster has fewer than ${cause.desired}`
    case 'too-many':
      return say`the cluster has more than ${cause.desired}`
    case 'host-lost':
      return say`${cause.host} is lost`
    case 'host-drained':
      return say`${cause.host} is being drained`
    case 'host-outdated':
      return say`${cause.host} has missed a deploy`
    case 'rebalance':
      return 'the hosts even out their replicas'
    case 'starts-fail':
      return 'a replica fails again and again'
    case 'not-needed':
      return 'the cluster has enough without it'
    case 'deploy':
      return 'a deploy tries its release'
    default:
      return undefined
  }
}

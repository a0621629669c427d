/** Messages that explain why a replica starts, stops or counts as failed. */
import { count, ifKnown, say, createSentenceFormatter, type Sentences } from '../../base/tools/index.ts'
import type { ReplicaCause } from '../placement/index.ts'
import { SERVICE_REASONS, type ServiceMessage } from '../../host/supervisor/sentences.ts'

/** An event that concerns a replica on this host. */
export type ReplicaMessage =
  /** Placement started or stopped a replica on this host. */
  | {
      readonly code: 'replica-starts' | 'replica-stops'
      readonly replica: string
      readonly cause: ReplicaCause
    }
  /** A replica is ready on its host, but the load balancers don't use it. */
  | { readonly code: 'replica-unreachable' }

export const REPLICA_SENTENCES: Sentences<ReplicaMessage> = {
  'replica-starts': ({ replica, cause }) =>
    say`starting replica ${replica}${ifKnown` because ${describeCause(cause)}`}`,
  'replica-stops': ({ replica, cause }) =>
    say`stopping replica ${replica}${ifKnown` because ${describeCause(cause)}`}`,
  'replica-unreachable':
    'it was ready on its host, but the load balancers did not get a successful response from it. It may be hanging, or a firewall may be blocking its port (`port: auto` uses ports 20000 to 29999)',
}

export const toSentence = createSentenceFormatter<ReplicaMessage | ServiceMessage>({
  code: { ...REPLICA_SENTENCES, ...SERVICE_REASONS },
})

/**
 * Describes why a replica starts or stops. Returns undefined for a cause that this version of Muster
 * doesn't know.
 */
function describeCause(cause: ReplicaCause | undefined): string | undefined {
  switch (cause?.code) {
    case 'too-few':
      return say`the cluster has fewer than ${count(cause.desired, 'replica')}`
    case 'too-many':
      return say`the cluster has more than ${count(cause.desired, 'replica')}`
    case 'host-lost':
      return say`${cause.host} was lost`
    case 'host-drained':
      return say`${cause.host} is being drained`
    case 'host-outdated':
      return say`${cause.host} missed a deploy`
    case 'rebalance':
      return 'replicas are being rebalanced across hosts'
    case 'starts-fail':
      return 'a replica keeps failing'
    case 'not-needed':
      return 'the cluster has enough replicas without it'
    case 'deploy':
      return 'a deploy is testing its release'
    default:
      return undefined
  }
}

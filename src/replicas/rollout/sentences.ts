/** Messages that describe the progress of replacing a service's instances. */
import {
  age,
  count,
  ifKnown,
  say,
  createSentenceFormatter,
  type Sentences,
  shell,
} from '../../base/tools/index.ts'
import { describeTransfers, DRAIN_ALERTS, type DrainAlert } from '../../balancer/drain/sentences.ts'
import { deployAgainText } from '../applications/sentences.ts'
import type { CheckLimit, ReadyAdvice } from '../../host/supervisor/index.ts'
import { SERVICE_REASONS, type ServiceMessage } from '../../host/supervisor/sentences.ts'

/** The current stage of replacing a service's instances. */
export type Rollout =
  | Extract<DrainAlert, { readonly code: 'budget-waits' | 'haproxy-waits' }>
  /**
   * The outdated instance is still running.
   * - `rollout-waits`: it isn't allowed to stop yet.
   * - `rollout-stopping`: it is stopping.
   */
  | { readonly code: 'rollout-waits' | 'rollout-stopping' }
  /**
   * The outdated instance has open requests. With `rollout-long-requests`, it also accepts new requests,
   * because it is the last server of its pool.
   */
  | {
      readonly code: 'rollout-draining' | 'rollout-long-requests' | 'rollout-transfers'
      readonly open: number
      readonly atMostMs: number
    }
  /** The outdated instance is still running, because the image for its replacement can't be pulled. */
  | { readonly code: 'rollout-no-image'; readonly problem: string }
  /**
   * Only for a service with `scale`. `rollout-no-replica`: this host runs no replica, and needs none.
   * `rollout-placing`: the cluster has too few replicas, and this host may start one.
   */
  | { readonly code: 'rollout-no-replica' | 'rollout-placing' }
  /** A deploy is testing the service on this host, but the host isn't running a replica yet. */
  | { readonly code: 'rollout-waking'; readonly unschedulable: string | undefined }
  | { readonly code: 'rollout-scaled-to-zero' }
  /** The new instance has no readiness check, and has run for `forMs` without exiting. */
  | { readonly code: 'rollout-running'; readonly forMs: number }
  /** The new settings are active, but the host missed a deploy. */
  | { readonly code: 'rollout-outdated'; readonly application: string }
  /** This host is pulling the image for replicas that it may start later. */
  | { readonly code: 'rollout-pulling' }
  | { readonly code: 'rollout-pull-failed'; readonly problem: string }
  /** These load balancers ejected an instance, because it hangs or responds with errors. */
  | { readonly code: 'rollout-ejected'; readonly balancers: readonly string[] }
  /** The new instance is ready, but gets no requests because an operator drained the server. */
  | { readonly code: 'rollout-drained'; readonly member: string }
  /**
   * The new instance is ready. `pool` is undefined if no load balancer sends requests to the service.
   */
  | {
      readonly code: 'rollout-done'
      readonly pool?: string
      /** The number of requests to the pool that failed since the drain began. */
      readonly failed?: number | undefined
      /** The number of requests that were still open when the old instance got its stop signal. */
      readonly unfinished?: number | undefined
      /**
       * How many of the unfinished requests were uploads or downloads that exceeded `stop.transfers`.
       */
      readonly cutTransfers?: number | undefined
      readonly hasFixedPort?: boolean
      readonly also?: CheckLimit | undefined
    }
  | {
      readonly code: 'rollout-starting'
      readonly problem: string | undefined
      readonly also?: ReadyAdvice | undefined
    }
  /** These load balancers haven't put the new instance into rotation yet. */
  | { readonly code: 'rollout-entering'; readonly balancers: readonly string[] }
  /** No load balancer has the service's pool. */
  | { readonly code: 'rollout-no-pool'; readonly pool: string }

export const ROLLOUT_SENTENCES: Sentences<Exclude<Rollout, DrainAlert>> = {
  'rollout-waits': 'waiting until the old instance can be stopped',
  'rollout-no-image': ({ problem }) => say`the old instance keeps running: ${problem}`,
  'rollout-no-replica':
    'no replica is currently running on this host, which is normal; the next replica that starts here will use the new version',
  'rollout-placing': 'waiting for the hosts to start the missing replicas',
  'rollout-waking': ({ unschedulable }) =>
    say`waiting until this host starts a replica${ifKnown`; it currently cannot (${unschedulable})`}`,
  'rollout-scaled-to-zero': 'stays scaled to 0, so its new version has not run',
  'rollout-running': ({ forMs }) => say`has run for ${age(forMs)}`,
  'rollout-outdated': ({ application }) =>
    say`this host missed a deploy. ${deployAgainText(application)}`,
  'rollout-pulling': 'pulling the image',
  'rollout-pull-failed': ({ problem }) => say`this host cannot pull the image: ${problem}`,
  'rollout-draining': ({ atMostMs, open }) =>
    say`waiting at most ${age(atMostMs)} (see stop.drain) for ${count(open, 'open request')} on the old instance`,
  'rollout-long-requests': ({ atMostMs, open }) =>
    say`waiting at most ${age(atMostMs)} (see stop.drain) for ${count(open, 'long request')}, such as a WebSocket or a download. The old instance still accepts new requests, because its pool has no other server. With \`port: auto\`, the new instance would start now`,
  'rollout-transfers': ({ atMostMs, open }) =>
    say`waiting at most ${age(atMostMs)} (see stop.transfers) for ${describeTransfers(open)} on the old instance`,
  'rollout-stopping': 'the old instance is finishing its open requests and stopping',
  'rollout-starting': ({ problem }) => say`starting${ifKnown`: ${problem}`}`,
  'rollout-entering': ({ balancers }) => say`ready; waiting until it is in rotation on ${balancers}`,
  'rollout-done': ({ pool, unfinished, cutTransfers, failed, hasFixedPort }) =>
    say`ready${ifKnown`, and in rotation in pool ${pool}`}${ifKnown`; the old instance was stopped with ${count(unfinished, 'open request')} (stop.drain)`}${ifKnown`; ${describeTransfers(cutTransfers)} did not finish in time (stop.transfers)`}${ifKnown`; ${count(failed, 'request')} to the pool failed during the switch (see muster logs access)`}${failed && hasFixedPort ? '. If the pool has only one server and that server starts slowly, set port: auto' : ''}`,
  'rollout-ejected': ({ balancers }) =>
    say`an instance was ejected on ${balancers}, because it is hanging or returning errors while other servers are working normally`,
  'rollout-drained': ({ member }) =>
    say`ready, but gets no requests, because it is drained; to undo: ${shell`muster drain --undo ${member}`}`,
  'rollout-no-pool': ({ pool }) =>
    say`ready, but gets no requests: no load balancer has a pool named ${pool}. Correct \`pool\` in muster.yaml here, or add the pool on the load balancers`,
}

export const toSentence = createSentenceFormatter<Rollout | ServiceMessage>({
  code: { ...ROLLOUT_SENTENCES, ...SERVICE_REASONS, ...DRAIN_ALERTS },
})

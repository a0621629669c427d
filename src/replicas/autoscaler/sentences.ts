/** The messages that explain a service's replica count, and the alerts about scaling problems. */
import {
  age,
  type AlertTypes,
  count,
  POOL_ALERT,
  say,
  createSentenceFormatter,
  type Sentences,
  shell,
} from '../../base/tools/index.ts'

/** The reason for the desired replica count of a service or pool. */
export type ScaleReason =
  | { readonly code: 'scale-by-hand'; readonly name: string }
  /** `scale-unwatched` means that no load balancer announces a replica count for the pool. */
  | { readonly code: 'scale-fixed' | 'scale-asleep' | 'scale-woken' | 'scale-unwatched' }
  /** The count comes from the listed load balancers, and this node doesn't know their reason for it. */
  | { readonly code: 'scale-wanted'; readonly balancers: readonly string[] }
  | { readonly code: 'scale-failing' | 'scale-deploy' | 'scale-no-help' }
  | (TrafficNeed & { readonly code: 'scale-traffic' | 'scale-min' | 'scale-max' })
  | (TrafficNeed & {
      readonly code: 'scale-earlier-peak'
      readonly agoMs: number
      readonly fallsInMs: number
    })

export interface TrafficNeed {
  readonly requestsPerSecond: number
  /** The number of replicas that the traffic needs. */
  readonly need: number
}

/**
 * A problem with a pool that is scaled by `scale.command`. `caller` is the load balancer that runs the
 * command.
 */
export type OrchestratorAlert = {
  readonly pool: string
  readonly replicas: number
  readonly caller: string
} & (
  | { readonly code: 'scale-command-failed'; readonly problem: string }
  | { readonly code: 'scale-servers-missing'; readonly servers: number; readonly forMs: number }
)

/**
 * A problem with a pool whose replicas are run by an orchestrator. `replicas` is the orchestrator's
 * replica count, and `wanted` is the count that Muster wants.
 */
export type WorkloadAlert = { readonly pool: string } & (
  | { readonly code: 'scale-orchestrator-fails'; readonly problem: string }
  | ({
      readonly workload: string
      readonly replicas: number
      readonly wanted: number
    } /** `by` names the other autoscaler or the deployment that blocks scaling. */ & (
      | { readonly code: 'scale-orchestrator-taken' | 'scale-orchestrator-waits'; readonly by: string }
      | { readonly code: 'scale-orchestrator-undone' }
      | {
          readonly code: 'scale-orchestrator-missing'
          readonly servers: number
          readonly forMs: number
        }
    ))
)

/** A fault that prevents the replica count from following the traffic. */
export type ScalingAlert =
  | WorkloadAlert
  | OrchestratorAlert
  /**
   * The pool has more than one `scale` setting, so only one of them is used.
   * - If `first` names a service, all `services` get the same replica count as that service.
   * - If `first` is undefined, they get the count from the pool's own `scale`.
   */
  | {
      readonly code: 'scale-conflict'
      readonly pool: string
      readonly first: string | undefined
      readonly services: readonly string[]
    }
  /** The pool has `min: 0`, but its requests can't be held until a replica has started. */
  | { readonly code: 'cannot-hold'; readonly pool: string }

const NOT_SCALED = {
  ...POOL_ALERT,
  code: 'not-scaled',
  severity: 'warning',
  summary: ({ pool }: { readonly pool: string }) => say`Pool ${pool} is not being scaled`,
} as const

export const SCALING_ALERTS: AlertTypes<ScalingAlert> = {
  'scale-conflict': {
    ...POOL_ALERT,
    severity: 'info',
    summary: ({ pool }) => say`Pool ${pool} has more than one scale setting`,
    description: ({ pool, first, services }) =>
      first === undefined
        ? say`pool ${pool} has a scale setting both in balancer.pools.${pool} and in the service ${services}. As a result, both settings start replicas for the same traffic`
        : say`pool ${pool} has more than one service that scales with the traffic. ${services} gets the same number of replicas as ${first}`,
    next: ({ first }) =>
      first === undefined
        ? 'Remove one of the settings'
        : 'Give each service its own pool, or a fixed number of replicas',
  },
  'cannot-hold': {
    ...POOL_ALERT,
    severity: 'info',
    summary: ({ pool }) => say`Requests for pool ${pool} cannot wait for a replica to start`,
    description: ({ pool }) =>
      say`pool ${pool} has min: 0, but its requests cannot wait, so they fail until a replica has started`,
    next: ({ pool }) => say`Set min: 1 or, for an HTTP pool, set balancer.pools.${pool}.hold.time`,
  },
  'scale-command-failed': {
    ...NOT_SCALED,
    description: ({ pool, replicas, problem, caller }) =>
      say`balancer.pools.${pool}.scale.command failed to scale to ${count(replicas, 'replica')} (${problem}); the running servers stay in rotation, and ${caller} will run the command again`,
    next: 'Fix the command',
  },
  'scale-servers-missing': {
    ...NOT_SCALED,
    description: ({ pool, replicas, servers, forMs, caller }) =>
      say`pool ${pool} has ${servers} of ${count(replicas, 'server')}, and has been below that target for ${age(forMs)}, although ${caller} runs the pool's scale.command`,
    next: 'Check whether the new servers start and join the pool',
  },
  'scale-orchestrator-fails': {
    ...NOT_SCALED,
    description: ({ pool, problem }) =>
      say`this load balancer cannot scale pool ${pool}: ${problem}. The running servers stay in rotation`,
    next: ({ pool }) => say`Check the orchestrator and the setting balancer.pools.${pool}.from`,
  },
  'scale-orchestrator-taken': {
    ...NOT_SCALED,
    description: ({ pool, workload, by }) =>
      say`Muster does not scale pool ${pool}, because ${by} controls the replica count of ${workload}`,
    next: ({ pool }) => say`Remove either the other autoscaler or balancer.pools.${pool}.scale`,
  },
  'scale-orchestrator-undone': {
    ...NOT_SCALED,
    description: ({ workload, replicas }) =>
      say`something else overrode Muster's last three changes to the replica count of ${workload}, so Muster will leave it at ${count(replicas, 'replica')} for ten minutes`,
    next: ({ pool }) =>
      say`Remove the replica count from the configuration of the tool that changes it, or remove balancer.pools.${pool}.scale`,
  },
  'scale-orchestrator-missing': {
    ...NOT_SCALED,
    description: ({ pool, replicas, servers, forMs }) =>
      say`pool ${pool} has ${servers} of ${count(replicas, 'server')}, and has been below that target for ${age(forMs)}`,
    next: ({ workload }) =>
      say`Check in the orchestrator why the replicas of ${workload} are not becoming ready`,
  },
  'scale-orchestrator-waits': {
    ...NOT_SCALED,
    severity: 'info',
    description: ({ pool, workload, replicas, wanted, by }) =>
      say`pool ${pool} should have ${count(wanted, 'replica')}, but ${workload} stays at ${replicas} until ${by} has finished`,
    next: 'Wait for it to finish',
  },
}

export const SCALE_REASONS: Sentences<ScaleReason> = {
  // Each of these is a separate sentence that is printed after the replica count.
  'scale-by-hand': ({ name }) => say`Set manually. To undo: ${shell`muster scale ${name} --auto`}`,
  'scale-fixed': 'The replica count is fixed',
  'scale-woken': 'A request is waiting for the first replica',
  'scale-asleep': 'There were no recent requests; the next request starts a replica',
  'scale-unwatched': 'No load balancer is measuring its traffic, so the replica count stays the same',
  'scale-wanted': ({ balancers }) => say`The replica count follows the traffic on ${balancers}`,
  'scale-traffic': neededReplicasText,
  'scale-min': traffic => say`${neededReplicasText(traffic)}; keeping the minimum`,
  'scale-max': traffic => say`${neededReplicasText(traffic)}, which is above the maximum`,
  'scale-earlier-peak': ({ agoMs, fallsInMs, ...traffic }) =>
    say`${neededReplicasText(traffic)}. More replicas were needed ${age(agoMs)} ago; scaling down ${typeof fallsInMs === 'number' && fallsInMs < 1_000 ? 'now' : say`in ${age(fallsInMs)}`}`,
  'scale-failing': 'Not scaling down, because most requests are failing',
  'scale-deploy': 'Not scaling down, because a deploy is in progress',
  'scale-no-help': 'Not scaling up any further, because adding replicas did not increase throughput',
}

export const toSentence = createSentenceFormatter<ScaleReason>({ code: { ...SCALE_REASONS } })

/**
 * Describes what the traffic needs, for example `140 requests/s would need 4.6 replicas`. The need is
 * rounded up, so that 4.02 is shown as 4.1 and explains why there are five replicas.
 */
function neededReplicasText({ requestsPerSecond: rate, need }: TrafficNeed): string {
  if (rate === 0) return 'There are no requests'
  if (!Number.isFinite(rate) || !Number.isFinite(need)) return 'The amount of traffic is unknown'
  const rounded = rate < 10 ? Math.max(0.1, Math.round(rate * 10) / 10) : Math.round(rate)
  return say`${count(rounded, 'request')}/s would need ${count(Math.ceil(need * 10) / 10, 'replica')}`
}

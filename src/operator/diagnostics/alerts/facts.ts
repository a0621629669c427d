/**
 * The facts from which rules make alerts. They come from this agent and from other agents. Times are
 * given as ages in ms.
 */
import type {
  AddressReport,
  Alert,
  DrainReport,
  HistoryRecord,
  MemberReport,
} from '../../../cluster/api/index.ts'
import type { HostEnvironment, HostPoolFacts, HostServerFacts, HostServiceFacts } from '../responses.ts'
import type { Endpoint, HostCondition, HostRecord } from '../../../cluster/tags/index.ts'
import type { DriftReport, MissingSetting } from '../../../balancer/haproxy/index.ts'
import type { BalancerProblem } from '../../../balancer/haproxy/sentences.ts'
import type { Detection, Source } from '../../../balancer/pool/index.ts'
import type { LabeledServerStatus } from '../../../balancer/routes/index.ts'
import type { Replicas } from '../../../replicas/autoscaler/index.ts'
import type { RequestAlert } from './request-alert.ts'
import type { ModuleAlert } from './rules/raised.ts'

/** A service, as the agent of its host sees it. */
export type ServiceFacts = HostServiceFacts & {
  readonly node: string
  /** The last lines of output, or the lines from a recent failure. Set only for this host's services. */
  readonly lines?: readonly string[]
}

/** True if the service is ready, and has not failed recently. */
export function isWell({ state, isFrozen, failure, tooLarge }: HostServiceFacts): boolean {
  return state === 'ready' && !isFrozen && failure === undefined && tooLarge === undefined
}

export type PoolFacts = HostPoolFacts & { readonly balancer: string }

export type ServerFacts = HostServerFacts & {
  readonly balancer: string
  /** Where the server is announced or listed. Set only for servers of this node's own balancer. */
  readonly source?: Source | undefined
}

export type EnvironmentFacts = HostEnvironment & { readonly node: string }

/** An alert that a part of this agent has raised: a code with its fields. */
export type RaisedAlert =
  | ModuleAlert
  | RequestAlert
  /** `isHalted`: the process of HAProxy is gone or frozen. Otherwise it may only be too busy. */
  | { readonly code: 'haproxy-down'; readonly isHalted: boolean; readonly state?: string }
  /** `evidence` says by what this node is cut off, and how it knows that. */
  | { readonly code: 'partitioned'; readonly evidence: string }

/** The facts that one agent knows without asking others. */
export interface AgentFacts {
  readonly services: readonly ServiceFacts[]
  readonly servers: readonly ServerFacts[]
  readonly pools: readonly PoolFacts[]
}

/** A member, as this node sees it. */
export interface MemberFacts extends MemberReport {
  readonly record?: HostRecord | undefined
  readonly statusAgeMs?: number | undefined
  /** Number of recent failures. */
  readonly failures: number
  /** True if the member is back, but still counts as failed, because it has failed so often. */
  readonly isUnstable: boolean
  /** If endpoints differ only in port and weight, this has only the first. A member can announce 512. */
  readonly endpoints: readonly Endpoint[]
  /** Why balancers refuse the member's tags, name or address, as sentences. */
  readonly refused: readonly string[]
  /** Another member that already has the same endpoint. */
  readonly rival?: { readonly name: string; readonly endpoint: string } | undefined
}

/** The facts about this node's HAProxy. */
export interface BalancerFacts {
  readonly version: string
  /** The state of HAProxy, such as `ready` or `unreachable`. */
  readonly haproxy: string
  readonly pid?: number | undefined
  readonly reloads: number
  /** Why HAProxy does not have the newest pools or configuration. */
  readonly problem?: BalancerProblem | undefined
  readonly drifts: readonly (Omit<DriftReport, 'atMs'> & { readonly agoMs: number })[]
  /** Settings that the template lacks. */
  readonly missingSettings: readonly MissingSetting[]
  /** The detections that currently change how servers get traffic. */
  readonly detections: readonly Detection[]
}

/** The cluster, as this node sees it. */
export interface ClusterFacts {
  /** Numbers of members with the status `alive` and `left`. */
  readonly alive: number
  readonly left: number
  readonly failed: readonly string[]
  /** The largest number of members that failed within half a minute. */
  readonly failedTogether: number
  /** Names of the alive balancers. */
  readonly balancers: readonly string[]
  /** The applications of all members. `routedApplications` are those that an alive balancer has. */
  readonly applications: readonly string[]
  readonly routedApplications: readonly string[]
  /** True if Traefik fetches the cluster's servers from an alive member. */
  readonly hasTraefik?: boolean
  /** True if this node reaches others through WireGuard. Only known while a member has failed. */
  readonly hasTunnel?: boolean
  /** True if this node has a join list, but no other member was found. */
  readonly isAlone: boolean
  /** The members that have announced a condition. */
  readonly conditions?: readonly ConditionFacts[]
}

export interface ConditionFacts {
  readonly name: string
  readonly ip: string
  readonly condition: HostCondition
  readonly status: string
  /** The time since it left or failed, or 0 while it is alive. */
  readonly goneMs: number
  readonly applications: readonly string[]
}

/** A drain. If no other balancer was asked, some fields are missing. */
export type DrainFacts = Omit<DrainReport, 'done' | 'balancers'> & Partial<DrainReport>

/** All facts for a question, from all agents that have answered. */
export interface Facts extends AgentFacts {
  /**
   * The name that the user typed after `muster why`. Undefined: the question is about this node.
   */
  readonly searchTerm?: string | undefined
  readonly node: string
  /** True if the question is about a service of this host. */
  readonly isAboutService: boolean
  readonly members: readonly MemberFacts[]
  readonly drains: readonly DrainFacts[]
  /**
   * The shared addresses. A node that is not a balancer fetches them only if the search term is an IP
   * address or a balancer's name.
   */
  readonly addresses: readonly AddressReport[]
  /** All services and pools with `scale` in the cluster. */
  readonly scaled: readonly Replicas[]
  /** Wall clock time in ms, for the age of drains and records. */
  readonly nowMs: number
  /** The event log's records about the search term or this node, the newest last. */
  readonly records: readonly HistoryRecord[]
  /** The containers with labels that the question is about. */
  readonly containers?: readonly LabeledServerStatus[]
  /** Where this balancer sends the requests, if the search term is a host name with routes. */
  readonly routes?: readonly { readonly route: string; readonly pool: string }[]
  /** The default pools that answer 404, because they have never been used. */
  readonly unusedPools?: readonly string[]
  /** The applications of this host that have no complete deploy yet. */
  readonly undeployed?: readonly string[]
  /** Maps each pool that labels have made to its display name. `titleOf` reads this map. */
  readonly titles?: ReadonlyMap<string, string>
  /** Undefined if this node is not a balancer. */
  readonly balancer?: BalancerFacts | undefined
  readonly cluster: ClusterFacts
  readonly raised: readonly RaisedAlert[]
  /** The faults that other agents have found. */
  readonly reported: readonly Alert[]
  readonly environments: readonly EnvironmentFacts[]
  /** True if other agents cannot be asked, because the cluster has no key. */
  readonly needsKey: boolean
  readonly eventLogProblem?: string | undefined
  /** Agents that did not answer. */
  readonly silent: readonly string[]
}

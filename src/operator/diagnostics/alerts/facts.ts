/**
 * The facts from which the rules derive alerts. They come from this agent and from other agents. Times
 * are given as ages in milliseconds.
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
  /**
   * The last lines of output, or the lines from a recent failure. Set only for this host's services.
   */
  readonly lines?: readonly string[]
}

/** Returns true if the service is ready and has not failed recently. */
export function isServiceHealthy({ state, isFrozen, failure, tooLarge }: HostServiceFacts): boolean {
  return state === 'ready' && !isFrozen && failure === undefined && tooLarge === undefined
}

export type PoolFacts = HostPoolFacts & { readonly balancer: string }

export type ServerFacts = HostServerFacts & {
  readonly balancer: string
  /** Where the server is announced or listed. Set only for the servers of the local load balancer. */
  readonly source?: Source | undefined
}

export type EnvironmentFacts = HostEnvironment & { readonly node: string }

/** An alert that another component of this agent has raised, given as a code with its fields. */
export type RaisedAlert =
  | ModuleAlert
  | RequestAlert
  /**
   * `isHalted` is true if the HAProxy process has exited or is frozen. If it is false, HAProxy may just
   * be too busy to respond.
   */
  | { readonly code: 'haproxy-down'; readonly isHalted: boolean; readonly state?: string }
  /**
   * This node is cut off from the cluster. `evidence` gives the likely cause, such as a network
   * failure, and how it was detected.
   */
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
  /** True if the member has returned, but is still treated as failed because it failed so often. */
  readonly isUnstable: boolean
  /**
   * The member's endpoints. A member can announce up to 512, so endpoints that differ only in port and
   * weight are represented by the first of them.
   */
  readonly endpoints: readonly Endpoint[]
  /** Messages that explain why the load balancers reject the member's tags, name or address. */
  readonly refused: readonly string[]
  /** Another member that already announces the same endpoint. */
  readonly rival?: { readonly name: string; readonly endpoint: string } | undefined
}

/** The facts about this node's HAProxy. */
export interface BalancerFacts {
  readonly version: string
  /** The state of HAProxy, such as `ready` or `unreachable`. */
  readonly haproxy: string
  readonly pid?: number | undefined
  readonly reloads: number
  /** Why HAProxy is not running with the latest pools or configuration. */
  readonly problem?: BalancerProblem | undefined
  readonly drifts: readonly (Omit<DriftReport, 'atMs'> & { readonly agoMs: number })[]
  /** The settings that are missing from the HAProxy template. */
  readonly missingSettings: readonly MissingSetting[]
  /** The problems that outlier detection currently sees, in single servers or in whole pools. */
  readonly detections: readonly Detection[]
}

/** The cluster, as this node sees it. */
export interface ClusterFacts {
  /** The number of members with the status `alive`. `left` counts those with the status `left`. */
  readonly alive: number
  readonly left: number
  readonly failed: readonly string[]
  /** The largest number of members that failed within half a minute. */
  readonly failedTogether: number
  /** The names of the load balancers that are alive. */
  readonly balancers: readonly string[]
  /**
   * The applications of all members. `routedApplications` lists only the applications that are present
   * on a live load balancer.
   */
  readonly applications: readonly string[]
  readonly routedApplications: readonly string[]
  /** True if Traefik fetches the cluster's servers from a member that is alive. */
  readonly hasTraefik?: boolean
  /**
   * True if this node reaches other members through WireGuard. This is only determined while a member
   * is in the failed state.
   */
  readonly hasTunnel?: boolean
  /** True if this node has a join list, but no other member was found. */
  readonly isAlone: boolean
  /** The members that have announced a host condition, such as restarting or being overloaded. */
  readonly conditions?: readonly ConditionFacts[]
}

export interface ConditionFacts {
  readonly name: string
  readonly ip: string
  readonly condition: HostCondition
  readonly status: string
  /** The time since the member left or failed, or 0 while it is alive. */
  readonly goneMs: number
  readonly applications: readonly string[]
}

/** A drain. Some fields are missing if the other load balancers were not queried. */
export type DrainFacts = Omit<DrainReport, 'done' | 'balancers'> & Partial<DrainReport>

/** All facts that are relevant to a query, collected from every agent that responded. */
export interface Facts extends AgentFacts {
  /**
   * The name that the user typed after `muster why`. If it is undefined, the query is about this node.
   */
  readonly searchTerm?: string | undefined
  readonly node: string
  /** True if the query is about a service on this host. */
  readonly isAboutService: boolean
  readonly members: readonly MemberFacts[]
  readonly drains: readonly DrainFacts[]
  /**
   * The virtual IPs. A node that is not a load balancer fetches them only if the search term is an IP
   * address or the name of a load balancer.
   */
  readonly addresses: readonly AddressReport[]
  /** All services and pools in the cluster that have a `scale` setting. */
  readonly scaled: readonly Replicas[]
  /** The wall clock time, which is used to compute the age of drains and event log records. */
  readonly nowMs: number
  /** The event log records about the search term or this node, oldest first. */
  readonly records: readonly HistoryRecord[]
  /** The labeled containers that the query is about. */
  readonly containers?: readonly LabeledServerStatus[]
  /**
   * If the search term is a domain that has routes, the pools to which this load balancer sends its
   * requests.
   */
  readonly routes?: readonly { readonly route: string; readonly pool: string }[]
  /**
   * The frontends' default pools that have never been used, for example because all sites come from
   * container labels. Requests to these pools get a 404.
   */
  readonly unusedPools?: readonly string[]
  /** The applications on this host that have not completed a deploy yet. */
  readonly undeployed?: readonly string[]
  /** The display name of each pool that was created from container labels. Use `getPoolTitle` to read it. */
  readonly titles?: ReadonlyMap<string, string>
  /** Undefined if this node is not a load balancer. */
  readonly balancer?: BalancerFacts | undefined
  readonly cluster: ClusterFacts
  readonly raised: readonly RaisedAlert[]
  /** The faults that other agents have found. */
  readonly reported: readonly Alert[]
  readonly environments: readonly EnvironmentFacts[]
  /** True if other agents can't be queried because the cluster has no key. */
  readonly needsKey: boolean
  readonly eventLogProblem?: string | undefined
  /** The agents that did not respond. */
  readonly silent: readonly string[]
}

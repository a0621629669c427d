/**
 * The facts for one question of `muster why`, from this agent and others. Times are ages in ms,
 * because the clocks of two hosts may differ. Agents send facts to each other as JSON arrays.
 */
import type { AddressReport, DrainReport, HistoryRecord, MemberReport } from '../../api/index.ts'
import { PROBE_FAILURES } from '../../base/index.ts'
import {
  count,
  countList,
  flag,
  type JsonField,
  optional,
  oneOf,
  validOrUndefined,
  row,
  type RowOf,
  text,
} from '../../codec/index.ts'
import type { DriftReport, MissingSetting } from '../../haproxy/index.ts'
import type { Detection, Reason, Source } from '../../pool/index.ts'
import type { ContainerSite } from '../../routes/index.ts'
import type { Replicas } from '../../scaling/index.ts'
import type { ServiceReason } from '../../supervisor/index.ts'
import type { Endpoint } from '../../cluster/index.ts'
import type { BalancerProblem, Warning } from '../../messages/index.ts'

/** Some texts are cut to this length, because an answer has at most 1024 bytes. */
const SHORT_MAX = 64

/** A probe of a server by an agent. */
const PROBE = row({
  /** For example `GET /up` or `connecting to 10.0.0.7:3000`. */
  request: text(SHORT_MAX),
  /** An error message. Undefined if the probe has passed. */
  problem: optional(text(SHORT_MAX), ''),
  /** HTTP status. */
  code: optional(count(), 0),
  /** The first characters of the response's body. */
  body: optional(text(SHORT_MAX), ''),
  tookMs: count(),
  /** The kind of problem. */
  failure: optional(oneOf(PROBE_FAILURES), 0),
})
export type ProbeFacts = RowOf<typeof PROBE>

/** HAProxy's last check of a server. `ServerStatistics` explains the fields. */
const CHECK = row({
  status: text(),
  code: optional(count(), 0),
  tookMs: optional(count(), 0),
  words: text(SHORT_MAX),
  failed: count(),
})

/** `ServerStatistics` explains the fields. */
const TRAFFIC = row({
  sessions: count(),
  queued: count(),
  perSecond: count(),
  requests: count(),
  errors5xx: count(),
  connectErrors: count(),
  responseErrors: count(),
  retries: count(),
  redispatches: count(),
  responseMs: count(),
  totalMs: count(),
  quietMs: optional(count(), -1),
})

export const SERVICE = row({
  name: text(),
  state: text(),
  stateAgeMs: count(),
  restarts: count(),
  pid: optional(count(), 0),
  reason: optional(text(), ''),
  pool: optional(text(), ''),
  port: optional(count(), 0),
  /** The last line of output. Undefined after a failure: then `reason` has the line that explains it. */
  lastLine: optional(text(), ''),
  /** A signal or a debugger has stopped the process. */
  isFrozen: flag,
  /** TCP ports on which the process listens. Undefined: not known. */
  listens: countList,
  probe: validOrUndefined(PROBE, 0),
  /** Why the previous instance failed, if `reason` does not say it. */
  failure: optional(text(), 0),
  /** The last failure as a code, and the line of output that explains it. */
  failureCode: optional(text(SHORT_MAX) as JsonField<ServiceReason['code']>, 0),
  errorLine: optional(text(), 0),
  /** For example `was replaced, because it hung`. */
  replacement: optional(text(), 0),
  /** Says that the instance was near its `mem_limit` right after its start, or that instances reach it again and again. */
  tooLarge: optional(text(), 0),
})
/** A service, as the agent of its host sees it. */
export type ServiceFacts = RowOf<typeof SERVICE> & {
  readonly node: string
  /** The last lines of output, or those of a recent failure. Only of this host's services. */
  readonly lines?: readonly string[]
}

/** True if the service is ready, and has not failed recently. */
export function isWell({ state, isFrozen, failure, tooLarge }: RowOf<typeof SERVICE>): boolean {
  return state === 'ready' && !isFrozen && failure === undefined && tooLarge === undefined
}

export const POOL = row({
  name: text(),
  ready: count(),
  servers: count(),
  minServers: count(),
  /** Maximum time that requests wait for a server. Undefined: they do not wait. */
  holdMs: optional(count(), 0),
  /** The answer that the pool's `tcp-check` expects. */
  expects: optional(text(SHORT_MAX), 0),
  /** True if it has no members, and the template has all its servers `disabled`. */
  isDisabled: optional(flag, 0),
})
/** A pool, as reported by one balancer. */
export type PoolFacts = RowOf<typeof POOL> & {
  readonly balancer: string
  /** True if a setting limits the requests of a server. Only this node's own balancer tells it. */
  readonly hasLimit?: boolean
}

export const SERVER = row({
  pool: text(),
  /** The member's name, or `member:port`. */
  name: text(),
  address: text(),
  state: oneOf(['ready', 'down', 'entering', 'drain', 'maint']),
  /** The reason for the state, as a sentence. */
  reason: text(),
  weight: count(),
  /** HAProxy's status, such as `DOWN 1/2`. Undefined: HAProxy does not have the server. */
  status: optional(text(), ''),
  /** The weight in HAProxy. Equal to `weight` if HAProxy does not have the server. */
  haproxyWeight: count(),
  /** Time since HAProxy's last change of `status`. Sent in whole seconds. */
  statusAgeMs: optional(count(1000), -1),
  /** How often checks have taken the server out of traffic since it came. */
  downs: optional(count(), 0),
  check: validOrUndefined(CHECK, 0),
  traffic: validOrUndefined(TRAFFIC, 0),
  probe: validOrUndefined(PROBE, 0),
  /** The last change of this server in HAProxy that Muster did not make. */
  drift: validOrUndefined(row({ outcome: text(SHORT_MAX), agoMs: count() }), 0),
  /** `reason` as a code. */
  why: optional(text() as JsonField<Reason['code']>, 0),
  /** The server's last requests on this balancer. */
  recent: validOrUndefined(row({ requests: count(), failed: count() }), 0),
})
/** A server in a pool, as reported by one balancer. */
export type ServerFacts = RowOf<typeof SERVER> & {
  readonly balancer: string
  /** The name in HAProxy, such as `slot1`, if the template uses slots. */
  readonly slot?: string | undefined
  /** Only this node's own balancer tells it. */
  readonly source?: Source | undefined
  readonly isBackup?: boolean | undefined
}

/** The facts that one agent knows without asking others. */
export interface AgentFacts {
  readonly services: readonly ServiceFacts[]
  readonly servers: readonly ServerFacts[]
  readonly pools: readonly PoolFacts[]
}

/** A member, as this node sees it. */
export interface MemberFacts extends MemberReport {
  readonly statusAgeMs?: number | undefined
  /** Number of recent failures. */
  readonly failures: number
  /** True if the member is back, but still counts as failed, because it has failed so often. */
  readonly isUnstable: boolean
  readonly endpoints: readonly Endpoint[]
  /** Why balancers refuse the member's tags, name or address, as sentences. */
  readonly refused: readonly string[]
  /** Another member that already has the same endpoint. */
  readonly rival?: { readonly name: string; readonly endpoint: string } | undefined
}

/** This node's HAProxy. */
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

/** The ring, as this node sees it. */
export interface ClusterFacts {
  /** Numbers of members with the status `alive` and `left`. */
  readonly alive: number
  readonly left: number
  readonly failed: readonly string[]
  /** The largest number of members that failed within half a minute. */
  readonly failedTogether: number
  /** Names of the alive balancers. */
  readonly balancers: readonly string[]
  /** True if Traefik fetches the ring's servers from an alive member. */
  readonly hasTraefik?: boolean
  /** True if this node has a join list, but no other member was found. */
  readonly isAlone: boolean
  readonly warnings: readonly Warning[]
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
  /** The shared addresses. A node that is not a balancer has them only if the question may be about one. */
  readonly addresses: readonly AddressReport[]
  /** All services and pools with `scale` in the ring. */
  readonly scaled: readonly Replicas[]
  /** Wall clock time in ms, for the age of drains and records. */
  readonly nowMs: number
  /** The journal's records about the search term or this node, the newest last. */
  readonly records: readonly HistoryRecord[]
  /** The containers with labels that the question is about. */
  readonly containers?: readonly ContainerSite[]
  /** Where this balancer sends the requests, if the search term is a host name with routes. */
  readonly routes?: readonly { readonly route: string; readonly pool: string }[]
  /** The default pools that answer 404, because they have never been used. */
  readonly unusedPools?: readonly string[]
  /** The names for people of the pools that labels have made. `titleOf` reads them. */
  readonly titles?: ReadonlyMap<string, string>
  /** Undefined if this node is not a balancer. */
  readonly balancer?: BalancerFacts | undefined
  readonly cluster: ClusterFacts
  readonly journalProblem?: string | undefined
  /** Agents that did not answer. */
  readonly silent: readonly string[]
}

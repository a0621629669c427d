/** The data of the API's requests and answers. Times are in ISO 8601. */
import type { DeployCommands } from './deploy.ts'
import type { KeyCommands } from './access.ts'
import type { ConfigurationCommands } from './plan.ts'
import type { ReleaseCommands } from './release.ts'
import type { HistoryQuery, HistoryPage, HistoryPools } from './history.ts'
import type { LogPage, LogQuery } from './logs.ts'
import type { HostReport, ReportBackend, Verdict } from './report.ts'
import type { WhyReport, FindingReport } from './why.ts'

export interface AgentStatus {
  readonly node: string
  readonly pid: number
  readonly version: string
  /** Number of members of the cluster in each of Serf's states. */
  readonly members: Readonly<Record<'alive' | 'leaving' | 'left' | 'failed', number>>
  readonly services: readonly ServiceReport[]
  /** Only on balancers. */
  readonly balancer?: BalancerReport | undefined
  readonly warnings?: readonly string[]
  /** Findings of `muster doctor`, made without asking other nodes. The worst is first. */
  readonly findings?: readonly FindingReport[]
}

export interface ServiceReport {
  readonly name: string
  readonly state: string
  readonly pid?: number | undefined
  readonly restarts?: number
  readonly reason?: string | undefined
  /** The reason as a code. Many codes have more fields, which this type omits. */
  readonly why?: { readonly code: string } | undefined
  readonly pool?: string | undefined
  readonly port?: number | undefined
  /** True if the service has a command `release`. */
  readonly hasRelease?: boolean
}

/** How far the replacement of a service is, after a restart or a change of its configuration. */
export interface RolloutReport {
  readonly service: string
  /** `done`: the new instance is ready, and every alive balancer sends it requests. */
  readonly state: 'running' | 'done' | 'failed'
  /** Says what is still missing, or why it failed. */
  readonly sentence: string
  /** `sentence` as a code. Many codes have more fields, which this type omits. */
  readonly why: { readonly code: string }
  /** The last lines of output of an instance that failed. */
  readonly output: readonly string[]
  /** Requests since HAProxy's last reload, on all balancers. Only if the state is `done`. */
  readonly traffic?: TrafficReport
}

export interface TrafficReport {
  readonly requests: number
  readonly errors5xx: number
  /** The same for all other servers of the pool. */
  readonly otherRequests: number
  readonly otherErrors5xx: number
}

export interface BalancerReport {
  readonly haproxy: {
    readonly pid?: number | undefined
    readonly version?: string
    readonly state: string
    readonly reloads: number
    /** Workers that still have open sessions from before a reload. */
    readonly oldWorkers?: readonly {
      readonly pid: number
      readonly sessions: number
      readonly ageMs: number
    }[]
  }
  readonly pools: readonly PoolReport[]
  readonly certificates?: readonly CertificateReport[]
  /** Number of invalid endpoints and tags since the agent's start. The log has the reasons. */
  readonly refused?: number
  /** Sentences about how Muster protects pools now, for example from a flapping server. */
  readonly guards?: readonly string[]
  /** Sentences about changes that somebody else made in HAProxy. The newest is last. */
  readonly drifts?: readonly string[]
  /** True if the user's template has no lines for the access log. */
  readonly lacksAccessLog?: boolean
  /** Sentences about settings that the template lacks. */
  readonly advice: readonly string[]
}

export interface CertificateReport {
  /** A host name of `tls.hosts`, or the path of the user's own file. */
  readonly name: string
  /** The end of its validity. Absent: there is no certificate yet. */
  readonly until?: string | undefined
  /** The time at which Muster renews it. Absent for the user's own files. */
  readonly renewal?: string | undefined
  /** True while Muster tries to get a newer one, or the first one. */
  readonly isPending: boolean
  /** The balancers that have this certificate. */
  readonly balancers: readonly string[]
  readonly reason: string
  /** The reason as a code. `also` is the problem. Both have more fields, which this type omits. */
  readonly why: {
    readonly code: string
    readonly also?: { readonly code: string; readonly retryInMs?: number } | undefined
  }
}

export interface PoolReport {
  readonly name: string
  /** Number of retries since HAProxy's last start or reload. Updated every 5 s. */
  readonly retries?: number
  /** Number of requests that wait for a server. */
  readonly waiting?: number
  readonly servers: readonly ServerReport[]
  /** Servers that the template lists itself. They belong to no member. */
  readonly staticServers?: readonly Pick<ServerReport, 'name' | 'address' | 'state'>[]
}

export interface ServerReport {
  /** The member's name, or `member:port` if the member has several servers in the pool. */
  readonly name: string
  readonly address: string
  readonly state: string
  readonly reason: string
  /** The reason as a code. Many codes have more fields, which this type omits. */
  readonly why?: { readonly code: string }
  /** The server's name in HAProxy, if the template uses `slots`. */
  readonly slot?: string | undefined
  readonly sessions?: number | undefined
  /** Pool, member and port, for example `web/web-2:3000`. */
  readonly id?: string
}

export interface MemberReport {
  readonly name: string
  readonly address: string
  readonly status: string
  readonly tags: Readonly<Record<string, string>>
}

export interface EventReport {
  /** Grows with each event, even after a restart. There can be gaps. */
  readonly index: number
  readonly at: string
  /** Serf's name for the event: `member-join`, `user`, `query`, … */
  readonly event: string
  readonly members?: readonly MemberReport[]
  readonly name?: string
  readonly ltime?: number
  readonly payload?: string
}

export interface EventPage {
  /** The events in order, at most 512. */
  readonly events: readonly EventReport[]
  /** The client sends this index as `since` in its next request. */
  readonly last: number
  /** True if the agent no longer has all events after `since`. */
  readonly missed: boolean
}

/** A server that an operator drains on all balancers. */
export interface DrainReport {
  /** The name of a member or a server, or an address. */
  readonly server: string
  /** Absent: the server is drained in all pools. */
  readonly pool?: string | undefined
  /** The operator, for example `root@lb-1`. */
  readonly by: string
  readonly since: string
  readonly reason?: string | undefined
  /** The time until which the operator's command waits. */
  readonly until?: string | undefined
  /** True with `--force`: the server stays drained even if too few servers are left. */
  readonly forced: boolean
  /** True if the drain was undone. */
  readonly takenBack: boolean
  /** Number of open requests and tunnels, on all balancers that have answered. */
  readonly sessions: number
  /** Age of the oldest of these requests. */
  readonly oldestMs?: number | undefined
  /** True if every balancer has confirmed the drain and none has a request for the server. */
  readonly done: boolean
  /** A pool in which the drain is suspended, because the pool has no other live server. */
  readonly heldBack?: string | undefined
  readonly balancers: readonly BalancerDrain[]
  /** Balancers that are alive but have not answered. */
  readonly silent: readonly string[]
}

export interface BalancerDrain {
  readonly name: string
  readonly sessions: number
  readonly oldestMs?: number | undefined
  /**
   * True if clients that are bound to the server, for example by a cookie, still send
   * requests.
   */
  readonly bound: boolean
  /** True if new clients are still sent to the server. */
  readonly open: boolean
  /** True if the balancer has stored the drain. */
  readonly confirmed: boolean
}

export interface DrainList {
  readonly drains: readonly DrainReport[]
  /** True if the list is not complete. To find the others, ask for one `server`. */
  readonly more?: true
  /** Balancers that have listed their drains. `undrain` and older agents leave this out. */
  readonly answered?: readonly string[]
  readonly silent: readonly string[]
}

export interface DrainRequest {
  readonly server: string
  readonly pool?: string | undefined
  /** The operator's user name on the system. */
  readonly user?: string | undefined
  readonly reason?: string | undefined
  /** Drains the server even if too few servers are left. Needs a reason. */
  readonly force: boolean
  /** Maximum time that the operator's command waits. */
  readonly waitMs?: number | undefined
}

/** Provides the data for the API's answers, and carries out the requested commands. */
export interface ApiBackend {
  /** The name of this node. */
  readonly node: string
  /**
   * Sends a request to another node's agent.
   * @returns the answer as it came
   * @throws NotFoundError, RefusedError, PeerUnreachableError
   */
  askNode(
    node: string,
    request: { readonly method: string; readonly path: string },
  ): Promise<{ readonly status: number; readonly body: unknown }>
  readonly configuring: ConfigurationCommands
  readonly keys: KeyCommands
  /**
   * Waits for events.
   * @param since returns events after this index; undefined: only new events
   * @param waitMs maximum wait for the first event
   */
  events(since: number | undefined, waitMs: number): Promise<EventPage>
  status(): Promise<AgentStatus>
  /** Undefined if this node is not a balancer. */
  readonly reporter?: ReportBackend | undefined
  /** The headline of the site. Undefined if this node is not a balancer, and no balancer answers. */
  verdict(): Promise<Verdict | undefined>
  members(): Promise<readonly MemberReport[]>
  /** Returns records of the journal. If `query.at` is set, returns the pools at that time. */
  history(query: HistoryQuery): Promise<HistoryPage | HistoryPools>
  /** @throws NotFoundError if there is no such service */
  logs(query: LogQuery): Promise<LogPage>
  /**
   * Explains the state of a server, service, pool or member.
   * @param subject undefined: this node and all that it knows
   * @throws NotFoundError if the subject is unknown
   */
  why(subject: string | undefined): Promise<WhyReport>
  /**
   * Begins to replace the running instance of a service of this host.
   * @throws NotFoundError
   */
  restart(request: { readonly service: string; readonly user?: string | undefined }): Promise<void>
  /** @throws NotFoundError */
  rollout(service: string): Promise<RolloutReport>
  readonly deploys: DeployCommands
  readonly releases: ReleaseCommands
  /** Measures what this host and its services use. */
  host(): Promise<HostReport>
  /** Routes and pools that the labels of this host's containers ask for. Undefined: not known yet. */
  routes(): unknown
  /** Returns the certificates with their private keys, for the balancer at this address. */
  certificates(ip: string): unknown
  /** Drains the running instances of a service until they are replaced. @throws NotFoundError, RefusedError */
  reject(request: { readonly service: string; readonly user?: string | undefined }): Promise<void>
  /** @throws RefusedError, NotFoundError */
  drain(request: DrainRequest): Promise<DrainReport>
  /** @throws NotFoundError */
  undrain(request: Pick<DrainRequest, 'server' | 'pool' | 'user'>): Promise<DrainList>
  drains(target: Pick<DrainRequest, 'server' | 'pool'> | undefined): Promise<DrainList>
  /** @throws RefusedError if a pool needs this node's servers or has no other balancer */
  assertMayLeave(request: Pick<DrainRequest, 'force' | 'reason'>): Promise<void>
  /**
   * Ends the agent without leaving the ring. Services and HAProxy keep running. Resolves
   * before the agent has ended, so that the answer can still be sent.
   */
  handover(): Promise<void>
}

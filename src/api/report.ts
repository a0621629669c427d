/**
 * The whole site as one balancer sees it: the data of the dashboard, `muster top` and `/metrics`.
 * Times are Unix times in ms by the agent's clock. Texts can come from strangers.
 */

/**
 * `users`: requests wait or fail now. `reserve`: something is missing, or a few requests fail.
 * `none`: nothing is missing and no request fails. docs/dashboard.md has the exact limits.
 */
export type Harm = 'none' | 'reserve' | 'users'

/** The headline of the site. */
export interface Verdict {
  readonly harm: Harm
  /** The trouble, such as `web-2 keeps crashing.` Or `All is well.` */
  readonly trouble: string
  /** The effect on users, such as `Users are not affected.` Can be empty if all is well. */
  readonly users: string
  /** The cause as a quote, and what still works. */
  readonly detail: string
  /** The start of the trouble. It stays for ten minutes after the trouble is over. */
  readonly sinceMs?: number | undefined
  /** The `id` of the server that the trouble is about. */
  readonly server?: string | undefined
}

/** Returns the headline as one line. With `users`, the half about users comes first. */
export function headlineOf({ harm, trouble, users }: Verdict): string {
  return (harm === 'users' ? `${users} ${trouble}` : `${trouble} ${users}`).trim()
}

/** All that the dashboard shows, except figures of traffic. */
export interface HealthReport {
  /** The settings `dashboard.name` and `dashboard.colour`. */
  readonly name?: string | undefined
  readonly colour?: string | undefined
  /** The balancer that reports. */
  readonly node: string
  /** Numbers of members that this node hears, and that it should hear. Both count this node. */
  readonly hears: { readonly alive: number; readonly all: number }
  readonly verdict: Verdict
  /** The next step for the trouble of the headline. */
  readonly next?: ReportStep | undefined
  /** The troubles that the headline does not name, each with its cause. The worst is first. At most 20. */
  readonly problems: readonly { readonly sentence: string; readonly server?: string | undefined }[]
  /** The addresses on which this balancer takes requests, such as `:443`. */
  readonly addresses: readonly string[]
  /** This node is first. */
  readonly balancers: readonly ReportBalancer[]
  readonly pools: readonly ReportPool[]
  readonly routes: readonly ReportRoute[]
  readonly jobs: readonly ReportJob[]
  /** The changes of the last hour, but at least the last five. The newest is first. At most 50. */
  readonly changes: readonly ReportChange[]
}

export interface ReportStep {
  /** For example `Read its log.` */
  readonly advice: string
  readonly command?: string | undefined
}

export interface ReportBalancer {
  readonly name: string
  /** A trouble of the balancer itself, in a few words. */
  readonly problem?: string | undefined
  /** True while its HAProxy is down. Nothing is measured then. */
  readonly isDown?: boolean
}

export interface ReportPool {
  readonly name: string
  /** Sorted by name. A server that has crashed stays in the list. */
  readonly servers: readonly ReportServer[]
}

export interface ReportServer {
  /** Pool, member and port, such as `web/web-2:3000`. Only `port: auto` changes it. */
  readonly id: string
  /** The name for `muster why` and `muster drain`. */
  readonly name: string
  /** Absent for a server that the template lists itself. Nothing can be done with it. */
  readonly member?: string | undefined
  readonly address?: string | undefined
  /** `drained`: by an operator, who can take it back. `draining`: by its own agent. */
  readonly state: 'ready' | 'drained' | 'draining' | 'out'
  /** True if somebody should look at the server. It can still be `ready`. */
  readonly needsLook: boolean
  /** A few words, such as `keeps crashing`. Empty if all is well. */
  readonly note: string
  /** The sentence of `muster why`. Absent if all is well. */
  readonly sentence?: string | undefined
  /** The line of its log that explains its last crash. */
  readonly errorLine?: string | undefined
  /** True if it gets less traffic, because it is slow. Its figures then always have `answerMs`. */
  readonly isSlow?: boolean | undefined
  /** True if this node is cut off from its agent. The server itself may be well. */
  readonly isCutOff?: boolean | undefined
  /** Why its agent cannot be asked for a restart, logs or figures. Absent: it can. */
  readonly unreachable?: string | undefined
}

/** Where requests for a host name and a path go. */
export interface ReportRoute {
  /** Absent: all other names. */
  readonly host?: string | undefined
  readonly path?: string | undefined
  readonly pool: string
  readonly certificateEndMs?: number | undefined
}

/** A drain, a restart or a deploy that runs now. */
export interface ReportJob {
  /** For example `Draining api-2`. */
  readonly title: string
  /** For example `3 requests left` or `1 of 4 hosts done`. */
  readonly note: string
  /** From 0 to 1. Absent: not known. */
  readonly progress?: number | undefined
  /** Absent if the job cannot be stopped. */
  readonly stop?: ReportAction | undefined
}

export interface ReportAction {
  /** The text of the button. */
  readonly label: string
  /** The same action on the command line. */
  readonly command: string
  readonly method: 'POST' | 'DELETE'
  /** With its parameters, such as `/v1/drain?server=api-2`. */
  readonly path: string
}

export interface ReportChange {
  readonly atMs: number
  /** Repeats are folded, such as `web-2 crashed, 4 times`. */
  readonly what: string
  readonly why: string
  /** Empty if no person did it. */
  readonly who: string
  readonly isTrouble: boolean
}

export interface Figures {
  /** All requests a second, and failed requests a second. */
  readonly requests: number
  readonly failed: number
  /** Number of requests that wait for a server. */
  readonly waiting: number
  /** Mean time to the first byte. Absent with less than 10 requests a second, because it would be old. */
  readonly answerMs?: number | undefined
}

/** The traffic of this balancer. */
export interface TrafficSample {
  readonly atMs: number
  readonly total: Figures
  readonly pools: Readonly<Record<string, Figures>>
  /** By `id`. In large pools they are read less often. Absent: the last ones still hold. */
  readonly servers?: Readonly<Record<string, Figures>> | undefined
  /** Requests a second of the other balancers, if they have answered. */
  readonly balancers: Readonly<Record<string, number>>
}

/** Answers `GET /v1/traffic`. The oldest is first. Times without an agent or HAProxy are missing. */
export interface TrafficHistory {
  /** Each second of the last ten minutes. */
  readonly seconds: readonly (Figures & { readonly atMs: number })[]
  /** Each ten seconds of the last hour. */
  readonly hour: readonly (Figures & { readonly atMs: number })[]
  /** Numbers of requests since the agent's start, by pool. A reload does not reset them. */
  readonly totals: Readonly<Record<string, { readonly requests: number; readonly failed: number }>>
}

/** Answers `GET /v1/report`, for now or for the parameter `at`. */
export interface ReportMoment {
  readonly atMs: number
  readonly report: HealthReport
  /** With `servers`. Absent if nothing was measured then. */
  readonly traffic?: TrafficSample | undefined
}

/** The server-sent events of `GET /v1/stream`: `event` and `data`. The first one is `report`. */
export type ReportEvent =
  /** At each change. */
  | { readonly event: 'report'; readonly data: ReportMoment }
  /** Each second. */
  | { readonly event: 'traffic'; readonly data: TrafficSample }
  /** The agent ends. With `handover`, HAProxy keeps running and another agent will follow. */
  | { readonly event: 'bye'; readonly data: { readonly why: 'handover' | 'stop' } }

/** Answers `GET /v1/host`. With the parameter `node`, it is about another host. */
export interface HostReport {
  /** The share of all cores that was used lately, from 0 to 1. */
  readonly cpu: number
  readonly memory: { readonly usedBytes: number; readonly totalBytes: number }
  /** The disk of the agent's state directory. */
  readonly disk: { readonly freeBytes: number; readonly totalBytes: number }
  readonly services: readonly {
    readonly name: string
    readonly pool?: string | undefined
    readonly port?: number | undefined
    /** The image with its tag, or the folder from which the process runs. */
    readonly version?: string | undefined
    /** By the clock of that host. This field and the next three are absent while the service has no process. */
    readonly startedAtMs?: number | undefined
    /** 1 is one whole core. */
    readonly cpu?: number | undefined
    readonly memoryBytes?: number | undefined
    /** Free space on the disk of its directory. */
    readonly diskFreeBytes?: number | undefined
    /** True for a container that others have started. Muster has no log of it, and cannot restart it. */
    readonly isDiscovered?: boolean
  }[]
}

/** Provides the data of the site. Only balancers have it. */
export interface ReportBackend {
  /** @param atMs default: now. @throws NotFoundError if nothing is known of that time */
  moment(atMs?: number): Promise<ReportMoment>
  traffic(): TrafficHistory
  /** Calls `listener` at once with `report`, then with each event. @returns a function that ends this */
  watch(listener: (event: ReportEvent) => void): () => void
}

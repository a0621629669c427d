import { isIP } from 'node:net'
import { formatAddress, networkTest } from '../../base/tools/index.ts'
import type { Reason } from './reason.ts'
import { isPoolName } from '../../cluster/tags/tags.ts'

/**
 * A server's wanted state in HAProxy. `entering`: the server gets no traffic until a probe
 * succeeds. Probes come from this agent, checks from HAProxy.
 */
export type TargetState = 'ready' | 'entering' | 'drain' | 'maint'

/** The state that one server should have, and why. */
export interface Decision {
  readonly targetState: TargetState
  readonly reason: Reason
  /** The server is deleted from the table, and its slot in HAProxy becomes free. */
  readonly isRemoved?: boolean
  /** The time of the next decision even if nothing happens, in ms of the clock. */
  readonly recheckAtMs?: number
  /**
   * True if the server stays out of traffic because another program may have its address. The server
   * returns only after its member's agent is back, and after it has passed a probe.
   */
  readonly isDead?: boolean
  /** The server is draining and will be removed when it has no requests left. */
  readonly isLeaving?: boolean
}

/**
 * The state of a server's member in the cluster. A server without a member is `alive` while it is in a
 * list.
 * - `failed`: the server may still work, so HAProxy's checks decide
 * - `withdrawn`: the member is alive, but no longer announces the server
 * - `reaped`: the cluster has deleted the member
 * - `unlisted`: no provider of the pool lists the server any more
 */
export type Liveness = 'alive' | 'failed' | 'left' | 'withdrawn' | 'reaped' | 'unlisted'

/** Says where a server comes from. */
export interface Source {
  /** For example `cluster`, `docker` or `file`. */
  readonly provider: string
  /**
   * The list's name for people, such as the path of a file. Undefined if the server belongs to a member.
   */
  readonly list?: string | undefined
}

/** A server as its provider gives it. The values are untrusted input: check them with `refusalOf`. */
export interface WantedServer {
  readonly pool: string
  /** The member's name, or `member:port` if the member has several servers in the pool. */
  readonly name: string
  /** The member's name, or the host of a listed server. Never with a port. */
  readonly host: string
  readonly ip: string
  readonly port: number
  /** 0 to 256. With 0, the server gets no new clients. */
  readonly weight: number
  /** `plain`: the member runs only Serf, so only checks tell whether the server is ready. */
  readonly state: 'ready' | 'draining' | 'plain'
  /** Why the server is drained. Undefined if its own member drains it. */
  readonly drain?: Reason
  readonly liveness: Liveness
  /**
   * The result of the balancer's own pings to the member's agent. Undefined if the pings prove nothing.
   * - `silent`: the agent has not answered since the member has joined or failed
   * - `gone`: the agent was the main process of a container, and its port refuses pings
   */
  readonly agent?: 'answers' | 'silent' | 'gone' | undefined
  /** The server's host has missed a deploy. The server gets traffic only as the last resort. */
  readonly isOutdated?: boolean | undefined
  /** The server's list gives it a lower priority. The server gets traffic only as the last resort. */
  readonly isBackup?: boolean | undefined
  /** True if the server is a container that is in the pool only because of its labels. */
  readonly isLabeled?: boolean | undefined
  /**
   * The server's provider. Undefined for a server that was found in HAProxy, until a provider lists it.
   */
  readonly source?: Source | undefined
}

/** HAProxy's administrative states of a server. */
export type Admin = 'ready' | 'drain' | 'maint'

/** A server as HAProxy has it. */
export interface ObservedServer {
  readonly ip: string
  readonly port: number
  readonly weight: number
  readonly admin: Admin
  /** The server's checks pass, or it has none. Always false in maintenance. */
  readonly isUp: boolean
  readonly isChecked: boolean
  /** True if HAProxy has started a check, and the server has not answered it yet. */
  readonly isChecking?: boolean
  /** Running and queued requests and tunnels. Undefined unless HAProxy's statistics were read. */
  readonly sessions?: number
}

/** A pool's server: as announced (`wanted`), as HAProxy has it (`observed`), and the decision. */
export interface Server {
  /** Pool and endpoint. */
  readonly key: string
  /** `ip:port`. Identifies the server in HAProxy. Another member can take over this address. */
  readonly endpoint: string
  wanted: WantedServer
  /** Undefined if the server is not in HAProxy. */
  observed: ObservedServer | undefined
  decision: Decision
  /** The weight for HAProxy. Differs from the announced one if a server of the pool is slow. */
  weight: number
  /** `unclaimed`: the server is in HAProxy, but not announced, and its member is unknown. */
  liveness: Liveness | 'unclaimed'
  livenessSinceMs: number
  /** A probe by this agent has succeeded, or for a `plain` server, a check by HAProxy. */
  isProven: boolean
  /** The last check has failed. Maintenance does not change this. */
  checksFail: boolean
  /** How often checks have taken the server out of traffic. Failures during a drain do not count. */
  downs: number
  /** The time at which checks began to fail, in ms of the clock. Undefined if they pass, or in maintenance. */
  downSinceMs: number | undefined
  /**
   * The last time at which the server was seen down. It is set only for a server that has worked before.
   * It is cleared when the agent of the server's member comes back.
   */
  lastDownMs: number | undefined
  /** Start of the drain that precedes the server's removal, ms of the clock. */
  drainingSinceMs: number | undefined
  /** The server's address in HAProxy, set only if HAProxy does not check the server. */
  uncheckedAddress: { readonly ip: string; readonly port: number } | undefined
  /** How many probes of this agent have failed in a row. */
  failedProbes: number
  /** An operator has readmitted this dead server. The next probe decides whether it returns. */
  isReadmitted: boolean
}

export function newServer(wanted: WantedServer, nowMs: number): Server {
  const endpoint = formatAddress(wanted)
  return {
    key: serverKey(wanted.pool, endpoint),
    endpoint,
    wanted,
    observed: undefined,
    decision: { targetState: 'entering', reason: { code: 'new' } },
    weight: wanted.weight,
    liveness: wanted.liveness,
    livenessSinceMs: nowMs,
    isProven: false,
    checksFail: false,
    downs: 0,
    downSinceMs: undefined,
    lastDownMs: undefined,
    drainingSinceMs: undefined,
    uncheckedAddress: undefined,
    failedProbes: 0,
    isReadmitted: false,
  }
}

/** A server as templates see it. The agent also saves this form for its next start. */
export type TemplateServer = ReturnType<typeof toTemplateServer>

export function toTemplateServer({ wanted, weight, decision: { targetState } }: Readonly<Server>) {
  const { pool, name, host, ip, port, state } = wanted
  return { pool, name, host, ip, port, weight, state, targetState }
}

export function isLastResort({ isOutdated, isBackup }: WantedServer): boolean {
  return isOutdated === true || isBackup === true
}

/** True if the server comes from a list, not from a member. */
export function isListed({ source }: Pick<WantedServer, 'source'>): boolean {
  return source?.list !== undefined
}

/** Tells whether the server took traffic when HAProxy was last observed. */
export function isServing({ observed }: Server): boolean {
  return observed?.admin === 'ready' && observed.isUp
}

/** @param endpoint `ip:port` */
export function serverKey(pool: string, endpoint: string): string {
  return `${pool} ${endpoint}`
}

/** Server names that HAProxy accepts. They contain nothing that ends a word or a line. */
export const SERVER_NAME = /^[A-Za-z0-9_.:-]{1,64}$/

/**
 * The name of a pool that never has servers. It gets the requests for a host name if labels are allowed
 * to use that name, but no container serves it now.
 */
export const NO_SITE_POOL = 'muster-no-site'

/** Returns the pool of a backend or server: `web` for `web.unsafe` and `web/slot1`. */
export function poolOf(backend: string): string {
  const name = backend.includes('/') ? backend.slice(0, backend.indexOf('/')) : backend
  return name.endsWith('.unsafe') ? name.slice(0, -'.unsafe'.length) : name
}

/**
 * Returns why a server must not be used, or undefined if it is valid. Its values get into
 * HAProxy's file and commands, where a newline would begin another command.
 */
export function refusalOf(server: Omit<WantedServer, 'state' | 'liveness'>): string | undefined {
  if (!SERVER_NAME.test(server.name)) return 'its name is not a valid server name'
  if (!SERVER_NAME.test(server.host)) return "its member's name is not a valid server name"
  if (!isPoolName(server.pool)) return "its pool's name is not a valid backend name"
  if (isIP(server.ip) === 0 || server.ip.includes('%')) return 'its address is not an IP address'
  if (!isInteger(server.port, 1, 65535)) return 'its port is not between 1 and 65535'
  if (!isInteger(server.weight, 0, 256)) return 'its weight is not between 0 and 256'
  return undefined
}

/** Returns a function that tells whether `allow_servers` of a pool has the address of a server. */
export function allowedIn(
  pools: Readonly<Record<string, { readonly allow_servers: readonly string[] | null }>>,
): (server: Pick<WantedServer, 'pool' | 'ip'>) => boolean {
  const tests = new Map(
    Object.entries(pools).map(([pool, { allow_servers }]) => [pool, networkTest(allow_servers)]),
  )
  return ({ pool, ip }) => tests.get(pool)?.(ip) ?? true
}

function isInteger(value: number, min: number, max: number): boolean {
  return Number.isInteger(value) && value >= min && value <= max
}

/**
 * The time without a request after which a sticky client counts as gone. Muster cannot see the
 * application's sessions. Stick tables, Tomcat and many other servers forget a client after the same
 * time.
 */
export const STICKY_SESSION_MS = 1_800_000

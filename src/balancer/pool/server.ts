import { isIP } from 'node:net'
import { formatAddress, createNetworkMatcher } from '../../base/tools/index.ts'
import type { Reason } from './reason.ts'
import { isPoolName } from '../../cluster/tags/tags.ts'

/**
 * The desired state of a server in HAProxy. An `entering` server gets no traffic until it passes a
 * probe. Probes are sent by this agent, whereas health checks are sent by HAProxy.
 */
export type TargetState = 'ready' | 'entering' | 'drain' | 'maint'

/** The state that one server should have, and why. */
export interface Decision {
  readonly targetState: TargetState
  readonly reason: Reason
  /** True if the server is to be deleted from the table, which frees its slot in HAProxy. */
  readonly isRemoved?: boolean
  /** The clock time at which to decide again even if nothing happens, in milliseconds. */
  readonly recheckAtMs?: number
  /**
   * True if the server stays out of rotation because another program may have taken over its address.
   * The server returns to rotation only after the agent on its host is reachable again and the server
   * has passed a probe.
   */
  readonly isDead?: boolean
  /** True if the server is draining, and will be removed once it has no requests left. */
  readonly isLeaving?: boolean
}

/**
 * The state of a server's member in the cluster. A server without a member is `alive` as long as it is
 * in a server list.
 * - `failed`: the member stopped responding. The server may still work, so HAProxy's health checks
 *   decide.
 * - `withdrawn`: the member is alive, but no longer announces the server.
 * - `reaped`: the member was removed from the cluster's member list.
 * - `unlisted`: none of the pool's providers lists the server anymore.
 */
export type Liveness = 'alive' | 'failed' | 'left' | 'withdrawn' | 'reaped' | 'unlisted'

/** Where a server comes from. */
export interface Source {
  /** For example `cluster`, `docker` or `file`. */
  readonly provider: string
  /**
   * The server list's display name, such as the path of a file. Undefined if the server belongs to a
   * member.
   */
  readonly list?: string | undefined
}

/**
 * A server as reported by its provider. The values are untrusted input, so validate them with
 * `findRefusalReason`.
 */
export interface WantedServer {
  readonly pool: string
  /** The member's name, or `member:port` if the member has several servers in the pool. */
  readonly name: string
  /** The member's name, or the host of a server from a list. It never includes a port. */
  readonly host: string
  readonly ip: string
  readonly port: number
  /** The server's weight, from 0 to 256. A server with weight 0 gets no new clients. */
  readonly weight: number
  /**
   * The announced state. `plain` means that the member runs only Serf, so only health checks show
   * whether the server is ready.
   */
  readonly state: 'ready' | 'draining' | 'plain'
  /** Why the server is being drained. Undefined if its own member is draining it. */
  readonly drain?: Reason
  readonly liveness: Liveness
  /**
   * The result of this load balancer's pings to the member's agent, or undefined if the pings are
   * inconclusive.
   * - `silent`: the agent hasn't responded since the member joined or failed.
   * - `gone`: the agent was the main process of a container, and its port now refuses pings.
   */
  readonly agent?: 'answers' | 'silent' | 'gone' | undefined
  /** True if the server's host missed a deploy. The server then gets traffic only as a last resort. */
  readonly isOutdated?: boolean | undefined
  /**
   * True if the server has a lower priority in its server list. It then gets traffic only as a last
   * resort.
   */
  readonly isBackup?: boolean | undefined
  /** True if the server is a container that is in the pool only because of its labels. */
  readonly isLabeled?: boolean | undefined
  /**
   * The server's provider. Undefined for a server that was found in HAProxy, until a provider lists it.
   */
  readonly source?: Source | undefined
}

/** HAProxy's administrative states of a server. */
export type AdminState = 'ready' | 'drain' | 'maint'

/** A server's current state in HAProxy. */
export interface ObservedServer {
  readonly ip: string
  readonly port: number
  readonly weight: number
  readonly admin: AdminState
  /** True if the server passes its health checks or has none. Always false in maintenance. */
  readonly isUp: boolean
  readonly isChecked: boolean
  /** True if HAProxy has started a health check to which the server hasn't responded yet. */
  readonly isChecking?: boolean
  /**
   * The number of requests and tunnels that are in progress or queued. Undefined unless HAProxy's
   * statistics were read.
   */
  readonly sessions?: number
}

/**
 * A server in a pool. It combines what was announced (`wanted`), its state in HAProxy (`observed`), and
 * the decision about it.
 */
export interface Server {
  /** The pool name and the endpoint, as combined by `serverKey`. */
  readonly key: string
  /** The `ip:port` that identifies the server in HAProxy. Another member can take over this address. */
  readonly endpoint: string
  wanted: WantedServer
  /** Undefined if the server is not in HAProxy. */
  observed: ObservedServer | undefined
  decision: Decision
  /**
   * The weight to set in HAProxy. It differs from the announced weight if any server in the pool is
   * slow.
   */
  weight: number
  /**
   * The state of the server's member. `unclaimed` means that the server was found in HAProxy, but no
   * provider lists it and the member that it belongs to is unknown.
   */
  liveness: Liveness | 'unclaimed'
  livenessSinceMs: number
  /**
   * True once the server has passed a probe from this agent. For a `plain` server, whose member runs
   * only Serf, passing a health check from HAProxy also counts.
   */
  isProven: boolean
  /**
   * True if the last health check failed. The value is left unchanged while the server is in
   * maintenance.
   */
  checksFail: boolean
  /**
   * How many times health checks have taken the server out of rotation. Failures during a drain don't
   * count.
   */
  downs: number
  /**
   * The clock time at which the health checks started failing, in milliseconds. Undefined while they
   * pass, and in maintenance.
   */
  downSinceMs: number | undefined
  /**
   * The last time at which the server was seen down. It is set only for a server that has worked before.
   * It is cleared when the agent of the server's member comes back.
   */
  lastDownMs: number | undefined
  /** The clock time at which the drain before the server's removal started, in milliseconds. */
  drainingSinceMs: number | undefined
  /** The server's address in HAProxy. It is set only if HAProxy has no health check for the server. */
  uncheckedAddress: { readonly ip: string; readonly port: number } | undefined
  /** The number of consecutive probes from this agent that have failed. */
  failedProbes: number
  /**
   * True if an operator has asked to put this server back into rotation after it was marked as dead
   * (see `Decision.isDead`). The next probe decides whether it returns.
   */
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
export function isFromServerList({ source }: Pick<WantedServer, 'source'>): boolean {
  return source?.list !== undefined
}

/** Returns true if the server was in rotation when HAProxy was last observed. */
export function isServing({ observed }: Server): boolean {
  return observed?.admin === 'ready' && observed.isUp
}

/** Returns the key that identifies a server, given its pool and its `ip:port`. */
export function serverKey(pool: string, endpoint: string): string {
  return `${pool} ${endpoint}`
}

/**
 * Matches the server names that HAProxy accepts. Such a name can't contain a character that would end a
 * word or a line.
 */
export const SERVER_NAME = /^[A-Za-z0-9_.:-]{1,64}$/

/**
 * The name of a special pool that never has servers. It receives the requests for a domain that
 * container labels are allowed to use, but that no container currently serves.
 */
export const NO_SITE_POOL = 'muster-no-site'

/** Returns the pool of a backend or server: `web` for `web.unsafe` and `web/slot1`. */
export function poolOf(backend: string): string {
  const name = backend.includes('/') ? backend.slice(0, backend.indexOf('/')) : backend
  return name.endsWith('.unsafe') ? name.slice(0, -'.unsafe'.length) : name
}

/**
 * Returns the reason why a server must not be used, or undefined if it is valid. Validation is
 * essential because the values end up in HAProxy's configuration and runtime commands, where a newline
 * would start another command.
 */
export function findRefusalReason(
  server: Omit<WantedServer, 'state' | 'liveness'>,
): string | undefined {
  if (!SERVER_NAME.test(server.name)) return 'its name is not a valid server name'
  if (!SERVER_NAME.test(server.host)) return "its member's name is not a valid server name"
  if (!isPoolName(server.pool)) return "its pool's name is not a valid backend name"
  if (isIP(server.ip) === 0 || server.ip.includes('%')) return 'its address is not an IP address'
  if (!isIntegerInRange(server.port, 1, 65535)) return 'its port is not between 1 and 65535'
  if (!isIntegerInRange(server.weight, 0, 256)) return 'its weight is not between 0 and 256'
  return undefined
}

/**
 * Returns a predicate that tests whether a server's IP address is allowed by its pool's `allow_servers`
 * setting.
 */
export function createAllowedServerTest(
  pools: Readonly<Record<string, { readonly allow_servers: readonly string[] | null }>>,
): (server: Pick<WantedServer, 'pool' | 'ip'>) => boolean {
  const tests = new Map(
    Object.entries(pools).map(([pool, { allow_servers }]) => [
      pool,
      createNetworkMatcher(allow_servers),
    ]),
  )
  return ({ pool, ip }) => tests.get(pool)?.(ip) ?? true
}

function isIntegerInRange(value: number, min: number, max: number): boolean {
  return Number.isInteger(value) && value >= min && value <= max
}

/**
 * How long a client with a sticky session can go without a request before it counts as gone. Muster
 * can't see the application's sessions, so it uses the same timeout as stick tables, Tomcat and many
 * other servers.
 */
export const STICKY_SESSION_MS = 1_800_000

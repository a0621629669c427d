/** The rights of each role over the network. The unix socket needs no key: its file mode protects it. */
import { isIP } from 'node:net'
import type { Address } from '../base/index.ts'

export const ROLES = ['operator', 'viewer', 'metrics'] as const
export type Role = (typeof ROLES)[number]

/** A key, or the code of a link, without its secret. */
export interface KeyReport {
  readonly id: string
  readonly kind: 'code' | 'key'
  readonly role: Role
  readonly user: string
  /** Unix time. Absent: it lasts until it is revoked. */
  readonly untilMs?: number | undefined
}

/** Answers `POST /v1/keys`. It has an `address`, an `origin`, or both. */
export interface NewKey extends KeyReport {
  /** The code for a link. For the role `metrics`, the key itself. */
  readonly secret: string
  /** The address for plain HTTP. */
  readonly address?: Address | undefined
  /** For example `https://ops.example.org`. */
  readonly origin?: string | undefined
  /** The address of this host in the ring. */
  readonly ip: string
  readonly isInContainer: boolean
  /** Sentences about what does not work. */
  readonly problems: readonly string[]
}

export interface KeyCommands {
  /** @throws RefusedError if the key could be used nowhere */
  add(role: Role, user: string): Promise<NewKey>
  list(): readonly KeyReport[]
  /** @param which an id, a user, or `all`. @throws NotFoundError */
  revoke(which: string, user: string): Promise<readonly KeyReport[]>
}

const READING = [
  ...['report', 'traffic', 'stream', 'harm', 'why', 'logs', 'host', 'history', 'status', 'members'],
  ...['version', 'events', 'drains', 'rollout'],
].map(name => `GET /v1/${name}`)

/** The requests that change something, each with its command for the journal: before and after the name. */
const ACTIONS = new Map([
  ['POST /v1/drain', ['drain']],
  ['DELETE /v1/drain', ['drain --undo']],
  ['POST /v1/restart', ['restart']],
  ['DELETE /v1/deploy', ['restart', '--stop']],
])

/** All else is refused, so a new route is private until it is listed here. */
const RIGHTS: Readonly<Record<Role, ReadonlySet<string>>> = {
  metrics: new Set(['GET /metrics']),
  viewer: new Set(['GET /metrics', ...READING]),
  operator: new Set(['GET /metrics', ...READING, ...ACTIONS.keys()]),
}

const COMMAND_CHARACTERS_MAX = 200

/** Returns why a role may not send a request. @param endpoint such as `GET /v1/report` */
export function roleRefusal(role: Role, endpoint: string): string | undefined {
  if (RIGHTS[role].has(endpoint)) return undefined
  if (role === 'metrics') return 'this key is only for GET /metrics'
  return ACTIONS.has(endpoint)
    ? 'this key may only read; for a key that may act, run: muster dashboard'
    : 'no key allows this request; use the command line on this host'
}

/** Returns an action as a command, such as `restart web --on web-2`. Undefined: it is no action. */
export function commandOf(endpoint: string, query: URLSearchParams): string | undefined {
  const [verb, flag] = ACTIONS.get(endpoint) ?? []
  if (verb === undefined) return undefined
  const node = query.get('node')
  const words = [verb, query.get('server') ?? query.get('service'), flag, node && `--on ${node}`]
  return words.filter(Boolean).join(' ').replaceAll(/\p{C}/gu, '').slice(0, COMMAND_CHARACTERS_MAX)
}

/**
 * Tells whether a `Host` header names this machine. Another name may belong to a web page that
 * attacks by DNS rebinding.
 */
export function isOwnHost(header: string | undefined, names: readonly string[]): boolean {
  const match = /^(?:\[([^\]]+)\]|([^:]+))(?::\d+)?$/.exec(header ?? '')
  const host = (match?.[1] ?? match?.[2] ?? '').toLowerCase()
  return isIP(host) !== 0 || names.includes(host)
}

/**
 * Tells whether a browser has sent a request for a page of another site or port. Over plain HTTP,
 * browsers send `Sec-Fetch-Site` only to loopback, so `Origin` counts, too.
 */
export function isFromOtherSite(headers: Readonly<Record<string, unknown>>): boolean {
  const { origin, host, 'sec-fetch-site': site } = headers
  if (site !== undefined) return site !== 'same-origin' && site !== 'none'
  return typeof origin === 'string' && origin.replace(/^https?:\/\//, '') !== host
}

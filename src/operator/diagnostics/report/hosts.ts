import type { HostList, HostRow, ReportPool } from '../../../cluster/api/index.ts'
import { type Clock, JobQueue, sleep, VERSION } from '../../../base/tools/index.ts'
import { isBalancer, mayHaveServers, getLocalReplicas } from '../../../cluster/tags/index.ts'
import type { Serf, SerfMember } from '../../../gossip/serf/index.ts'
import type { PeerRequests } from '../../../cluster/peers/index.ts'
import { sortedByName } from './report-sections.ts'

interface HostsDeps {
  readonly clock: Clock
  readonly serf: Pick<Serf, 'members' | 'local'>
  readonly peers: Pick<PeerRequests, 'ask' | 'canAsk'>
}

/** The timeout for a member's response. It is short because a user is waiting. */
const RESPONSE_MS_MAX = 3_000

interface CachedVersion {
  /** The member's version of Muster. Undefined if the member has never reported one. */
  readonly version?: string | undefined
  readonly askedAtMs: number
  readonly state: 'asked' | 'answered' | 'silent'
}

/**
 * How long a member's version is cached: `perMember` times the number of members, but at least `min`.
 * The version has to be requested again because an upgrade with `muster handover` is not visible in
 * gossip.
 */
const VERSION_CACHE_MS = { min: 10_000, perMember: 200 }
const WAIT_MS = 1_500
const QUESTIONS_AT_ONCE = 8
const VERSION_PATTERN = /^[\w.+~-]{1,40}$/

/**
 * Lists the members with their versions. Tags don't include the version, so it is requested from each
 * agent, but only when someone asks for the list.
 */
export class Hosts {
  readonly #deps: HostsDeps
  readonly #versionCache = new Map<string, CachedVersion>()
  readonly #questions = new JobQueue(QUESTIONS_AT_ONCE)

  constructor(deps: HostsDeps) {
    this.#deps = deps
  }

  async list(pools: readonly ReportPool[]): Promise<HostList> {
    await this.#askForVersions()
    const serversByMember = Map.groupBy(
      pools.flatMap(({ servers }) => servers),
      ({ member }) => member,
    )
    const rankOf = ({ tags }: SerfMember) => (isBalancer(tags) ? 0 : 1)
    const members = sortedByName(this.#deps.serf.members()).toSorted((a, b) => rankOf(a) - rankOf(b))
    const hosts = members.map((member): HostRow => {
      const { name, ip, status, tags } = member
      const servers = serversByMember.get(name) ?? []
      const ready = servers.filter(({ state }) => state === 'ready').length
      const isServer = servers.length > 0 || mayHaveServers(member) || getLocalReplicas(member).size > 0
      const role = isBalancer(tags) ? 'balancer' : isServer ? 'server' : 'member'
      return {
        name,
        address: ip,
        status,
        role,
        servers: servers.length,
        ready,
        ...this.#describeVersion(member),
      }
    })
    return { hosts }
  }

  #describeVersion({ name, status }: SerfMember): Pick<HostRow, 'version' | 'note'> {
    const { serf, peers } = this.#deps
    if (name === serf.local().name) return { version: VERSION, note: '' }
    if (!peers.canAsk('GET /v1/version')) return { note: 'cannot be queried without a cluster key' }
    const { version, state } = this.#versionCache.get(name) ?? {}
    if (status !== 'alive') return { version, note: '' }
    if (version !== undefined)
      return { version, note: state === 'silent' ? 'its agent is not responding' : '' }
    return {
      note: state === 'silent' ? 'plain Serf, or its agent is not responding' : 'has not answered yet',
    }
  }

  /**
   * Requests the version from each member whose version is unknown or stale, and waits at most
   * `WAIT_MS`. Responses that arrive later appear in the next list.
   */
  async #askForVersions(): Promise<void> {
    const { serf, clock, peers } = this.#deps
    if (!peers.canAsk('GET /v1/version')) return
    const members = serf.members()
    const names = new Set(members.map(({ name }) => name))
    for (const name of this.#versionCache.keys()) if (!names.has(name)) this.#versionCache.delete(name)
    const ageMsMax = Math.max(VERSION_CACHE_MS.min, members.length * VERSION_CACHE_MS.perMember)
    const due = members.filter(({ name, status }) => {
      const known = this.#versionCache.get(name)
      const isOld = !known || (known.state !== 'asked' && clock.nowMs() - known.askedAtMs >= ageMsMax)
      return isOld && status === 'alive' && name !== serf.local().name
    })
    const ask = async ({ name }: SerfMember) => {
      const before = this.#versionCache.get(name)?.version
      this.#versionCache.set(name, { version: before, askedAtMs: clock.nowMs(), state: 'asked' })
      const response = await this.#questions
        .run(() => peers.ask(name, 'GET /v1/version', {}, { timeoutMs: RESPONSE_MS_MAX }))
        .catch(() => undefined)
      const version = response?.version
      const isValid = version !== undefined && VERSION_PATTERN.test(version)
      const state = isValid ? 'answered' : 'silent'
      this.#versionCache.set(name, {
        version: isValid ? version : before,
        askedAtMs: clock.nowMs(),
        state,
      })
    }
    const done = new AbortController()
    await Promise.race([
      Promise.all(due.map(ask)),
      sleep(clock, WAIT_MS, done.signal).catch(() => undefined),
    ])
    done.abort()
  }
}

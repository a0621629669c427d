/**
 * Detects a client whose many requests slow a pool down for everyone (docs/decisions/0064). HAProxy's
 * rules can't distinguish such a client from a normal client of a slow API, because both have many open
 * requests. Muster tells them apart by probing a server: only during a flood does the probe have to
 * wait too.
 */
import { type Clock, parseHostPort, probe, sumOf } from '../../../base/tools/index.ts'
import { type BalancerConfig, buildLivenessProbe } from '../config/config.ts'
import { type Flooder, parseClientKey } from '../drivers/blocking-clients.ts'
import type { HaproxyControl } from '../drivers/haproxy-control.ts'
import { FLOOD_REQUESTS_MIN } from '../file/request-limits.ts'
import type { ConnectionSample, ServerTraffic } from './connection-limits.ts'

const PROBE_MS = 2_000
/**
 * The delay after each check for floods. A check probes a server if one client has many open requests,
 * so an application that uses long polling can be probed this often even without a flood.
 */
const PAUSE_MS = 3_000
/**
 * A single late probe may only mean that the server has paused. It takes a second one within this time,
 * sent while the server is responding to others, to blame the client.
 */
const SUSPECT_MS = 30_000

interface FloodDeps {
  readonly clock: Clock
  readonly control: Pick<HaproxyControl, 'listFlooders' | 'limitFlooder'>
}

export class FloodWatch {
  readonly #deps: FloodDeps
  #nextMs = 0
  /** Maps a client's key to the time of the late probe, if the last probe on its account was late. */
  readonly #suspects = new Map<string, number>()

  constructor(deps: FloodDeps) {
    this.#deps = deps
  }

  /**
   * Limits any client that is flooding a pool. HAProxy is only queried while many requests are open.
   * @throws RuntimeSocketError
   */
  async limitFloodingClients({ servers }: ConnectionSample, { pools }: BalancerConfig): Promise<void> {
    const { clock, control } = this.#deps
    if (clock.nowMs() < this.#nextMs || sumOf(servers, countPendingRequests) < FLOOD_REQUESTS_MIN)
      return
    for (const [key, atMs] of this.#suspects)
      if (clock.nowMs() - atMs > SUSPECT_MS) this.#suspects.delete(key)
    let pauseMs = PAUSE_MS
    const limitIfFlooding = async ({ key, open }: Flooder) => {
      const { pool } = parseClientKey(key)
      const poolServers = servers.filter(server => server.pool === pool)
      // Only probe a server that is responding. A server that responds to nobody has hung, which is not
      // this client's fault.
      const [busiest] = poolServers
        .filter(({ responses }) => responses > 0)
        .sort((a, b) => countPendingRequests(b) - countPendingRequests(a))
      const settings = pools[pool]
      const address = parseHostPort(busiest?.address ?? '', 0)
      if (
        settings === undefined ||
        address === undefined ||
        2 * open < sumOf(poolServers, countPendingRequests)
      )
        return
      const target = buildLivenessProbe(settings, { ip: address.host, port: address.port })
      const { failure } = await probe(target, { timeoutMs: PROBE_MS, clock })
      const wasSuspect = this.#suspects.delete(key)
      if (failure !== 'late') return
      if (wasSuspect) return await control.limitFlooder(key)
      this.#suspects.set(key, clock.nowMs())
      pauseMs = 0
    }
    this.#nextMs = Number.POSITIVE_INFINITY
    try {
      await Promise.all((await control.listFlooders()).map(limitIfFlooding))
    } finally {
      this.#nextMs = clock.nowMs() + pauseMs
    }
  }
}

/** Counts the requests that are waiting for a server's response. */
export function countPendingRequests({ backends }: ServerTraffic): number {
  return sumOf(backends, ({ open, long }) => open - long)
}

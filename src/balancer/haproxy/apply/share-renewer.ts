/**
 * Lets a client send more requests to a pool, as long as the pool's servers respond to probes quickly
 * (docs/decisions/0064). Each client may only have a limited number of unanswered requests in a pool,
 * called its share. Renewing the share resets the count of those requests.
 */
import {
  type Address,
  type Clock,
  formatAddress,
  probe,
  type ProbeTarget,
  sleep,
} from '../../../base/tools/index.ts'
import { isServing, type Server } from '../../pool/index.ts'
import { type BalancerConfig, buildLivenessProbe } from '../config/config.ts'
import type { HaproxyControl } from '../drivers/haproxy-control.ts'
import { QUICK_RESPONSE_MS } from '../file/request-limits.ts'
import type { ConnectionSample } from './connection-limits.ts'
import { countPendingRequests } from './floods.ts'

/**
 * While a pool is watched, the agent checks every `PAUSE_MS` whether a client is close to its limit of
 * unanswered requests. The watch lasts until none has been for `WATCH_MS`. It can't rely on the next
 * traffic sample to continue, because a share that was just renewed looks unused.
 */
const WATCH_MS = 2_000
const PAUSE_MS = 50

interface ShareRenewerDeps {
  readonly clock: Clock
  readonly control: Pick<HaproxyControl, 'listHeavilyUsedClientShares' | 'renewShares'>
}

export class ShareRenewer {
  readonly #deps: ShareRenewerDeps
  /**
   * The pools in which clients are close to their limit of unanswered requests, each with the server to
   * probe and the time at which the agent stops watching the pool.
   */
  readonly #watched = new Map<string, { readonly target: ProbeTarget; untilMs: number }>()

  constructor(deps: ShareRenewerDeps) {
    this.#deps = deps
  }

  /**
   * Starts watching the pools in which a client has used at least half of its share, which is its limit
   * of unanswered requests. HAProxy is only queried while there are open requests.
   * @throws RuntimeSocketError
   */
  async watchPoolsWithUsedShares(
    sample: ConnectionSample,
    servers: readonly Server[],
    config: BalancerConfig,
  ): Promise<void> {
    const isOpen = (pool: string) => Boolean(sample.pools.get(pool)?.open)
    if (![...sample.pools.keys()].some(isOpen)) return
    const pools = new Set(
      (await this.#deps.control.listHeavilyUsedClientShares()).map(({ pool }) => pool),
    )
    await Promise.all(
      [...pools]
        .filter(isOpen)
        .map(pool =>
          this.#renewWhileResponsive(pool, findBusiestServer(pool, sample, servers), config),
        ),
    )
  }

  async #renewWhileResponsive(
    pool: string,
    server: Address | undefined,
    config: BalancerConfig,
  ): Promise<void> {
    const { clock, control } = this.#deps
    const settings = config.pools[pool]
    if (settings === undefined || server === undefined) return
    const isWatched = this.#watched.has(pool)
    this.#watched.set(pool, {
      target: buildLivenessProbe(settings, server),
      untilMs: clock.nowMs() + WATCH_MS,
    })
    if (isWatched) return
    try {
      for (;;) {
        const watched = this.#watched.get(pool)
        if (watched === undefined || clock.nowMs() > watched.untilMs) return
        const shares = (await control.listHeavilyUsedClientShares()).filter(
          share => share.pool === pool,
        )
        if (shares.length > 0) {
          const { failure } = await probe(watched.target, { timeoutMs: QUICK_RESPONSE_MS, clock })
          if (failure === 'late' || !(await control.renewShares(pool, shares, config.trusted_proxies)))
            return
          watched.untilMs = clock.nowMs() + WATCH_MS
        }
        await sleep(clock, PAUSE_MS)
      }
    } finally {
      this.#watched.delete(pool)
    }
  }
}

/**
 * Finds the pool's server with the most open requests. The candidates come from `servers`, because a
 * sample omits servers whose clients have all disconnected.
 */
function findBusiestServer(
  pool: string,
  sample: ConnectionSample,
  servers: readonly Server[],
): Address | undefined {
  const sampled = sample.servers.filter(server => server.pool === pool)
  const open = new Map(sampled.map(server => [server.address, countPendingRequests(server)]))
  const openAt = ({ wanted }: Server) => open.get(formatAddress(wanted)) ?? 0
  return servers
    .filter(server => server.wanted.pool === pool && isServing(server))
    .sort((a, b) => openAt(b) - openAt(a))[0]?.wanted
}

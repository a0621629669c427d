import { readFile } from 'node:fs/promises'
import * as z from 'zod'
import {
  type Address,
  backoffMs,
  type Deps,
  isLoopback,
  JobQueue,
  probePort,
  replaceFile,
  type Timer,
} from '../../../base/tools/index.ts'
import { findRefusalReason, type WantedServer } from '../../pool/index.ts'
import { chooseConnectMs, fitTimeouts, NEAR_CONNECT_MS, type PoolTimeouts } from '../timeouts.ts'

/**
 * Shorter than the second after which TCP repeats a lost SYN. Otherwise, a nearby server with a full
 * backlog would seem far away.
 */
const PROBE_TIMEOUT_MS = 950
/** The fastest of these connections counts, because a busy agent or link only ever adds time. */
const SAMPLES_MAX = 4
const PROBES_MAX = 16
/** The pause before a host is measured again, if it is far away or accepted no connection. */
const PAUSE_MS = { minMs: 500, maxMs: 60_000 }
const DECIDE_AFTER_MS = 100

const SavedSchema = z.record(z.string(), z.int().min(NEAR_CONNECT_MS))

interface BalancerTimeouts {
  readonly pools: Readonly<Record<string, PoolTimeouts>>
  /** The timeouts that the user has set, such as `pools.web.timeouts.connect`. */
  readonly fixedTimeouts?: readonly string[]
}

interface Host {
  address: Address
  roundTripMs?: number
  failures: number
  isMeasuring: boolean
  next?: Timer
}

/**
 * Measures the round trip to each server's host, by timing a TCP handshake, and keeps the connect timeout
 * that each pool needs. A nearby host is measured once, and again only if its health checks fail.
 */
export class ServerDistances implements Disposable {
  readonly #path: string
  readonly #deps: Omit<Deps, 'random'>
  readonly #queue = new JobQueue(PROBES_MAX)
  /** Contains only the pools that need more than the default. */
  readonly #connectMsByPool: Map<string, number>
  #ipsByPool = new Map<string, string[]>()
  #hosts = new Map<string, Host>()
  #deciding: Timer | undefined
  #listener: (() => void) | undefined

  private constructor(path: string, saved: Record<string, number>, deps: Omit<Deps, 'random'>) {
    this.#path = path
    this.#deps = deps
    this.#connectMsByPool = new Map(Object.entries(saved))
  }

  /**
   * @param path The file in which an agent leaves its results for the next one, which would otherwise cut
   *   off the distant servers of the HAProxy that it adopts. Without the file, it just measures again.
   */
  static async open(path: string, deps: Omit<Deps, 'random'>): Promise<ServerDistances> {
    const saved = await readFile(path, 'utf8')
      .then(text => SavedSchema.parse(JSON.parse(text)))
      .catch(() => ({}))
    return new ServerDistances(path, saved, deps)
  }

  /** Sets the function to call when `fit` has a new result. No result changes before it is set. */
  onChange(listener: () => void): void {
    this.#listener = listener
    this.#decideSoon()
  }

  /** @param servers Only servers to which HAProxy may connect. */
  setServers(servers: readonly WantedServer[]): void {
    const before = this.#hosts
    this.#hosts = new Map()
    this.#ipsByPool = new Map()
    for (const server of servers) {
      const { pool, ip, port } = server
      if (findRefusalReason(server) !== undefined) continue
      const ips = this.#ipsByPool.get(pool) ?? []
      this.#ipsByPool.set(pool, ips)
      if (isLoopback(ip)) continue
      ips.push(ip)
      const host = before.get(ip) ?? { address: { ip, port }, failures: 0, isMeasuring: false }
      if (server.state !== 'draining') host.address = { ip, port }
      this.#hosts.set(ip, host)
    }
    for (const [ip, { next }] of before) if (!this.#hosts.has(ip)) next?.cancel()
    for (const ip of this.#hosts.keys()) if (!before.has(ip)) this.measure(ip)
    this.#decideSoon()
  }

  measure(ip: string): void {
    const host = this.#hosts.get(ip)
    if (host === undefined || host.isMeasuring) return
    host.isMeasuring = true
    host.next?.cancel()
    void this.#queue.run(async () => {
      const roundTripMs = await this.#timeHandshakes(host)
      host.isMeasuring = false
      if (this.#hosts.get(ip) !== host) return
      host.failures = roundTripMs === undefined ? host.failures + 1 : 0
      if (roundTripMs !== undefined) host.roundTripMs = roundTripMs
      this.#decideSoon()
      if (isNear(roundTripMs)) return
      const pauseMs = host.failures > 0 ? backoffMs(PAUSE_MS, host.failures - 1) : PAUSE_MS.maxMs
      host.next = this.#deps.clock.after(pauseMs, () => this.measure(ip))
    })
  }

  /** Returns the settings with each pool's timeouts fitted to its servers. */
  fit<Settings extends BalancerTimeouts>(settings: Settings): Settings {
    const pools = { ...settings.pools }
    for (const [name, connectMs] of this.#connectMsByPool) {
      const pool = pools[name]
      const isFixed = (key: string) => settings.fixedTimeouts?.includes(`pools.${name}.${key}`) === true
      if (pool !== undefined) pools[name] = fitTimeouts(pool, connectMs, isFixed)
    }
    return this.#connectMsByPool.size === 0 ? settings : { ...settings, pools }
  }

  save(): Promise<void> {
    return replaceFile(this.#path, JSON.stringify(Object.fromEntries(this.#connectMsByPool)))
  }

  [Symbol.dispose](): void {
    this.setServers([])
    this.#deciding?.cancel()
  }

  async #timeHandshakes(host: Host): Promise<number | undefined> {
    const { clock } = this.#deps
    let fastestMs: number | undefined
    for (let samples = 0; samples < SAMPLES_MAX && !isNear(fastestMs); samples++) {
      if (this.#hosts.get(host.address.ip) !== host) break
      const startedMs = clock.nowMs()
      if ((await probePort(host.address, false, PROBE_TIMEOUT_MS)) === 'closed') return undefined
      fastestMs = Math.min(fastestMs ?? Number.POSITIVE_INFINITY, clock.nowMs() - startedMs)
    }
    return fastestMs
  }

  #decideSoon(): void {
    if (this.#ipsByPool.size === 0 || this.#listener === undefined) return
    this.#deciding ??= this.#deps.clock.after(DECIDE_AFTER_MS, () => {
      this.#deciding = undefined
      const changed = [...this.#ipsByPool].filter(([pool, ips]) => this.#decide(pool, ips))
      if (changed.length > 0) this.#listener?.()
    })
  }

  /** @returns true if the pool's timeout has changed. */
  #decide(pool: string, ips: readonly string[]): boolean {
    const hosts = ips.flatMap(ip => this.#hosts.get(ip) ?? [])
    const roundTripMs = hosts.reduce((max, host) => Math.max(max, host.roundTripMs ?? 0), 0)
    const currentMs = this.#connectMsByPool.get(pool) ?? NEAR_CONNECT_MS
    const connectMs = chooseConnectMs(roundTripMs, currentMs)
    const isEveryHostKnown = hosts.every(host => host.roundTripMs !== undefined)
    if (connectMs === currentMs || (connectMs < currentMs && !isEveryHostKnown)) return false
    if (connectMs === NEAR_CONNECT_MS) this.#connectMsByPool.delete(pool)
    else this.#connectMsByPool.set(pool, connectMs)
    const fields = { pool, roundTripMs: Math.round(roundTripMs), connectMs }
    this.#deps.log.info(fields, "fitting the pool's default timeouts to its farthest server")
    return true
  }
}

/** Returns true if a host is so near that it can't keep any pool's timeout raised. */
function isNear(roundTripMs: number | undefined): boolean {
  return (
    roundTripMs !== undefined &&
    chooseConnectMs(roundTripMs, Number.POSITIVE_INFINITY) === NEAR_CONNECT_MS
  )
}

/** A site with one pool for each kind of sticky session, and users who remember their server. */
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { createServer, type IncomingMessage, request, type Server } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { LONG_TIMEOUT_CHECK, type TierAgent } from '../../harness/tier.ts'
import { eventually } from '../../harness/wait.ts'

const POOLS = {
  cookie: { balance: 'random', sticky: 'cookie' },
  header: { balance: 'random', sticky: { header: 'X-User' } },
  source: { balance: 'random', sticky: 'source' },
  tcp: { balance: 'random', sticky: 'source', mode: 'tcp' },
  'hash-source': { balance: 'source' },
  'hash-uri': { balance: 'uri' },
  'hash-header': { balance: 'hdr(X-User)' },
}
export type StickyPool = keyof typeof POOLS
export const ALL_POOLS = Object.keys(POOLS) as StickyPool[]
const FIRST_PORT = 8081
const SERVERS = 4

export interface User {
  readonly pool: StickyPool
  /** The user's source IP address. Each request also carries it in the path and the `X-User` header. */
  readonly ip: string
  cookie?: string | undefined
  /** The port of the server that answered the user's first request. */
  server?: string
}

export class StickySite implements Disposable {
  readonly pools: readonly StickyPool[]
  readonly #servers: Server[] = []

  private constructor(pools: readonly StickyPool[]) {
    this.pools = pools
  }

  /** Starts the servers in this process. */
  static async start(ip: string, pools = ALL_POOLS): Promise<StickySite> {
    const site = new StickySite(pools)
    for (let i = 0; i < SERVERS; i++) {
      const server = createServer(({ socket }, response) => response.end(String(socket.localPort)))
      site.#servers.push(server)
      await once(server.listen(0, ip), 'listening')
    }
    return site
  }

  /**
   * Returns settings for the `balancer` section. Each load balancer has the servers in different slots.
   * @param number The number of the load balancer, starting at 1.
   */
  settings(directory: string, number: number, ip = ''): object {
    const addresses = this.#servers.map(server => server.address() as AddressInfo)
    // Nothing listens on these ports. They only serve to occupy the first slots.
    const dead = Array.from({ length: number - 1 }, (_, i) => `${addresses[0]?.address}:${i + 1}`)
    const targets = [...dead, ...addresses.map(({ address, port }) => `${address}:${port}`)]
    const file = join(directory, `servers-${number}.json`)
    writeFileSync(file, JSON.stringify([{ targets }]))
    const frontend = (pool: StickyPool) => ({
      bind: `${ip}:${portOf(pool)}`,
      pool,
      mode: pool === 'tcp' ? 'tcp' : 'http',
    })
    const settings = (pool: StickyPool) => ({
      ...POOLS[pool],
      check: LONG_TIMEOUT_CHECK,
      from: { file },
    })
    return {
      stats: false,
      frontends: Object.fromEntries(this.pools.map(pool => [`to-${pool}`, frontend(pool)])),
      pools: Object.fromEntries(this.pools.map(pool => [pool, settings(pool)])),
    }
  }

  /**
   * Waits until all servers are ready in all of a load balancer's pools.
   * @returns The slots of the first pool's servers.
   */
  async untilReady(balancer: TierAgent): Promise<string> {
    const readyServers = async () =>
      ((await balancer.status()).balancer?.pools ?? []).flatMap(({ servers }) =>
        servers.filter(({ state }) => state === 'ready'),
      )
    const ready = await eventually(readyServers, all => all.length === SERVERS * this.pools.length)
    return JSON.stringify(ready.slice(0, SERVERS).map(({ name, slot }) => [name, slot]))
  }

  usersAt(ips: readonly string[]): User[] {
    return this.pools.flatMap(pool => ips.map(ip => ({ pool, ip })))
  }

  [Symbol.dispose](): void {
    for (const server of this.#servers) server.close().closeAllConnections()
  }
}

/**
 * Sends one request for each user, on a new connection.
 * @returns The users who reached a different server than on their first request.
 */
export async function strayed(users: readonly User[], host: string, method = 'GET'): Promise<string[]> {
  const found: string[] = []
  for (const user of users) {
    const { pool, ip, cookie } = user
    const headers = { 'x-user': ip, ...(cookie && { cookie }) }
    const options = { host, port: portOf(pool), path: `/${ip}`, localAddress: ip, agent: false }
    const [response] = (await once(request({ ...options, method, headers }).end(), 'response')) as [
      IncomingMessage,
    ]
    const server = await text(response)
    if (response.statusCode !== 200) throw new Error(`${pool} has answered ${response.statusCode}`)
    user.cookie = response.headers['set-cookie']?.[0]?.split(';')[0] ?? cookie
    user.server ??= server
    if (server !== user.server) found.push(`${pool} ${ip}`)
  }
  return found
}

function portOf(pool: StickyPool): number {
  return FIRST_PORT + ALL_POOLS.indexOf(pool)
}

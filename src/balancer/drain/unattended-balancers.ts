/**
 * Finds the load balancers whose agent is silent while their HAProxy still runs. Such an HAProxy keeps
 * sending requests to the servers that it knew last, and nobody can tell it about a drain. An open port
 * is what distinguishes it from a load balancer whose whole host is gone.
 */
import {
  type Address,
  canonicalIp,
  type Clock,
  formatAddress,
  isLoopback,
  isWildcard,
  probePort,
} from '../../base/tools/index.ts'
import { type Announcer, isBalancer, recordOf } from '../../cluster/tags/index.ts'
import type { Serf } from '../../gossip/serf/index.ts'

const PROBE_TIMEOUT_MS = 1_000
/**
 * How long a probe's result is used. A closed port is remembered for longer, because probing a lost host
 * takes the full timeout, and only its agent would start HAProxy again.
 */
const REMEMBER_MS = { open: 1_000, closed: 60_000 }
const PORTS_MAX = 4

interface Frontend {
  readonly bind: readonly string[]
  readonly tls?: { readonly bind: readonly string[] } | null | undefined
}

/** Returns the `listens` section of a load balancer's record. */
export function toListensEntries(frontends: readonly Frontend[]): Map<string, string> {
  const entries = frontends
    .flatMap(({ bind, tls }) => [...bind, ...(tls?.bind ?? [])])
    .flatMap(bind => {
      const [, host = '', port] = /^(?:ipv[46]@)?\[?([\da-f.:*]*?)\]?:(\d+)(?:[ -]|$)/i.exec(bind) ?? []
      const ip = canonicalIp(host)
      return port === undefined ? [] : [[port, ip === undefined || isWildcard(ip) ? '' : ip] as const]
    })
  return new Map(entries.slice(0, PORTS_MAX))
}

function listAddresses(member: Announcer & { readonly ip: string }): Address[] {
  return [...recordOf(member).listens]
    .map(([port, ip]) => ({ ip: ip || member.ip, port: Number(port) }))
    .filter(({ ip }) => !isLoopback(ip) || isLoopback(member.ip))
}

export class UnattendedBalancers {
  readonly #deps: { readonly serf: Pick<Serf, 'members'>; readonly clock: Clock }
  readonly #probes = new Map<string, { readonly isOpen: Promise<boolean>; untilMs: number }>()

  constructor(deps: { readonly serf: Pick<Serf, 'members'>; readonly clock: Clock }) {
    this.#deps = deps
  }

  /**
   * Returns the names of the load balancers whose HAProxy accepts connections, although their agent has
   * failed or, for those that `isSilent` selects, hasn't responded. Never rejects.
   */
  async list(isSilent: (name: string) => boolean = () => false): Promise<string[]> {
    const balancers = this.#deps.serf.members().filter(({ tags }) => isBalancer(tags))
    const { attended = [], suspects = [] } = Object.groupBy(balancers, ({ name, status }) => {
      if (status === 'alive') return isSilent(name) ? 'suspects' : 'attended'
      return status === 'failed' ? 'suspects' : 'gone'
    })
    for (const { name } of attended) this.#probes.delete(name)
    // A load balancer that was rebuilt under another name listens on the address of the failed one.
    const taken = new Set(attended.flatMap(listAddresses).map(formatAddress))
    const found = await Promise.all(
      suspects.map(async member => {
        const addresses = listAddresses(member).filter(address => !taken.has(formatAddress(address)))
        return addresses.length > 0 && (await this.#isAnyOpen(member.name, addresses))
          ? member.name
          : []
      }),
    )
    return found.flat().sort()
  }

  #isAnyOpen(name: string, addresses: readonly Address[]): Promise<boolean> {
    const { clock } = this.#deps
    const known = this.#probes.get(name)
    if (known !== undefined && clock.nowMs() < known.untilMs) return known.isOpen
    const probing = addresses.map(address => probePort(address, false, PROBE_TIMEOUT_MS))
    const probe = {
      untilMs: Number.POSITIVE_INFINITY,
      isOpen: Promise.all(probing).then(states => {
        const isOpen = states.some(state => state !== 'closed')
        probe.untilMs = clock.nowMs() + REMEMBER_MS[isOpen ? 'open' : 'closed']
        return isOpen
      }),
    }
    this.#probes.set(name, probe)
    return probe.isOpen
  }
}

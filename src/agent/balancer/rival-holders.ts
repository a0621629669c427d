/**
 * Finds two holders that cannot reach each other. Gossip still goes round the cut, through the other members.
 * Any member can forge gossip. So these claims are only shown to operators, and move no address.
 */
import type { Clock } from '../../base/index.ts'
import type { Call, PeerQueries } from '../../cluster/index.ts'
import { flag, row, text, validated } from '../../codec/index.ts'
import type { Engine } from '../../serf/index.ts'
import type { AddressProblem, AddressStatus, SharedAddresses } from '../../vip/index.ts'

interface Claim {
  readonly balancer: string
  readonly ips: readonly string[]
}

interface RivalDeps {
  readonly node: string
  readonly clock: Clock
  readonly serf: Pick<Engine, 'members'>
  readonly peers: Pick<PeerQueries, 'answer' | 'askNodes'>
}

const REPEAT_MS = 500
/** Gossip can lose or delay some claims. */
const VALID_MS = 4_000

/** It has no answer, because none could pass the cut. */
const CLAIM_CALL: Call<Claim, boolean> = {
  name: 'address-claim',
  request: row<Claim>({ balancer: text(128), ips: validated(isTexts) }),
  answer: flag,
  timeoutMs: REPEAT_MS,
}

/** The shared addresses, with the holders that this balancer knows only from gossip. */
export class AddressesWithRivals implements SharedAddresses, Disposable {
  readonly onMove: SharedAddresses['onMove']
  readonly checkMove: SharedAddresses['checkMove']
  readonly move: SharedAddresses['move']
  readonly #addresses: SharedAddresses
  readonly #deps: RivalDeps
  /** The last claim of each balancer that does not answer. */
  readonly #claims = new Map<string, { readonly ips: readonly string[]; readonly atMs: number }>()
  readonly #stopListening: () => void
  #sentAtMs = Number.NEGATIVE_INFINITY

  constructor(addresses: SharedAddresses, deps: RivalDeps) {
    this.#addresses = addresses
    this.#deps = deps
    this.onMove = listener => addresses.onMove(listener)
    this.checkMove = request => addresses.checkMove(request)
    this.move = request => addresses.move(request)
    this.#stopListening = deps.peers.answer(CLAIM_CALL, ({ balancer, ips }) => {
      if (this.#silentIn(addresses.status()).includes(balancer))
        this.#claims.set(balancer, { ips, atMs: deps.clock.nowMs() })
      return undefined
    })
  }

  /** Tells the alive balancers that do not answer which addresses this one holds. Call it after each pass. */
  tellSilentBalancers(): void {
    const { node, clock, serf, peers } = this.#deps
    if (clock.nowMs() - this.#sentAtMs < REPEAT_MS) return
    const held = this.#addresses.status().filter(({ holders }) => holders.includes(node))
    const silent = (held.length === 0 ? [] : this.#silentIn(held)).filter(name =>
      serf.members().some(member => member.name === name && member.status === 'alive'),
    )
    for (const [name, { atMs }] of this.#claims)
      if (clock.nowMs() - atMs > VALID_MS) this.#claims.delete(name)
    if (silent.length === 0) return
    this.#sentAtMs = clock.nowMs()
    void peers.askNodes(CLAIM_CALL, silent, { balancer: node, ips: held.map(({ ip }) => ip) })
  }

  status(): AddressStatus[] {
    return this.#addresses.status().map(address => {
      const rivals = this.#rivalsFor(address)
      if (rivals.length === 0) return address
      const balancers = address.balancers.map(balancer =>
        rivals.includes(balancer.name) ? { ...balancer, role: 'holder' as const } : balancer,
      )
      return { ...address, holders: [...new Set([...address.holders, ...rivals])].sort(), balancers }
    })
  }

  problems(): readonly AddressProblem[] {
    const known = this.#addresses.problems()
    if (this.#claims.size === 0) return known
    const contested = this.status().filter(({ holders }) => holders.length > 1)
    const isReplaced = (problem: AddressProblem) =>
      problem.code === 'vip-two-holders' && contested.some(({ ip }) => ip === problem.ip)
    return [
      ...contested.map(
        ({ ip, holders }) => ({ code: 'vip-two-holders', ip, holders, agoMs: 0 }) as const,
      ),
      ...known.filter(problem => !isReplaced(problem)),
    ]
  }

  [Symbol.dispose](): void {
    this.#stopListening()
  }

  #rivalsFor(address: AddressStatus): string[] {
    const { node, clock } = this.#deps
    if (this.#claims.size === 0 || !address.holders.includes(node)) return []
    return this.#silentIn([address]).filter(name => {
      const claim = this.#claims.get(name)
      return claim?.ips.includes(address.ip) === true && clock.nowMs() - claim.atMs <= VALID_MS
    })
  }

  /** If the cut came at the start, the other balancer has never answered. Then it is only among the problems. */
  #silentIn(addresses: readonly AddressStatus[]): string[] {
    const known = addresses.flatMap(({ balancers }) => balancers.filter(({ isSilent }) => isSilent))
    const others = this.#addresses
      .problems()
      .flatMap(problem => (problem.code === 'vip-balancer-silent' ? problem.balancer : []))
    return [...new Set([...known.map(({ name }) => name), ...others])]
  }
}

function isTexts(json: unknown): json is readonly string[] {
  return Array.isArray(json) && json.every(item => typeof item === 'string')
}

/**
 * A member that has the cluster key, and sends every kind of false message that the protocol allows.
 */
import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { deflateRawSync } from 'node:zlib'
import { ALL_ROUTES } from '../../../src/agent/routes.ts'
import {
  type Address,
  ipToBytes,
  poll,
  type Random,
  Scope,
  silentLog,
  systemClock,
} from '../../../src/base/tools/index.ts'
import { type ApiEndpoint, toRawRequest } from '../../../src/cluster/api/index.ts'
import { loadResponseSchema, PeerClient, startPeerApi } from '../../../src/cluster/api/server.ts'
import { exchangeOverTcp } from '../../../src/gossip/memberlist/drivers/exchange.ts'
import {
  decodeMessage,
  encodeMessage,
  Keyring,
  decryptAndUnpackPacket,
  type PacketMessage,
  sealPacket,
} from '../../../src/gossip/memberlist/index.ts'
import { encodeSerfMessage, type SerfMessage } from '../../../src/gossip/serf/messages.ts'
import { encodeTags } from '../../../src/gossip/serf/tags.ts'
import { recordWith } from '../../simulator/record-tags.ts'
import { chosen } from '../mutate-bytes.ts'
import { extremeNumber, extremesOf, extremeText } from './extremes.ts'

export const ATTACKS = ['messages', 'lists', 'requests'] as const
export type Attack = (typeof ATTACKS)[number]

export interface HostileConfig {
  readonly key: Uint8Array
  /** The gossip address. The API for other agents listens on the next port. */
  readonly address: Address
  /** The gossip address of each honest member. */
  readonly victims: ReadonlyMap<string, Address>
  readonly random: Random
}

const PAUSES_MS: Readonly<Record<Attack, number>> = { messages: 10, lists: 2_000, requests: 50 }
const VERSIONS = [1, 5, 2, 2, 5, 5] as const
const QUERIES = ['_serf_ping', '_serf_conflict', '_serf_install-key', '_serf_list-keys', 'other']
const OWN_QUERIES = ['address-claim', 'service-use', 'traefik-use', 'pool', 'leave', 'local-replicas']
const PEER_ROUTES = Object.entries(ALL_ROUTES).filter(([, { rights }]) => rights.includes('cluster'))
/**
 * A valid record that is close to the size limits. This member serves it on behalf of any member, so
 * the victims accept it for every member whose tag has its digest.
 */
const HUGE_RECORD = recordWith({
  pools: Object.fromEntries(
    Array.from({ length: 2_000 }, (_, i) => [`p${i}`, i < 1_500 ? '' : '1-65535']),
  ),
  replicas: Object.fromEntries(
    Array.from({ length: 2_000 }, (_, i) => [
      `s${i}`,
      { min: 1_000, max: 1_000, desired: 1_000, pool: `p${i}` },
    ]),
  ),
})

export class HostileMember implements AsyncDisposable {
  /** What this member has sent so far. */
  readonly counts = { messages: 0, lists: 0, requests: 0, responses: 0 }
  readonly #config: HostileConfig
  readonly #keyring: Keyring
  readonly #socket = createSocket('udp4')
  readonly #scope = new Scope()
  readonly #stopping = new AbortController()

  private constructor(config: HostileConfig) {
    this.#config = config
    this.#keyring = new Keyring([config.key])
  }

  /**
   * Starts a member that acknowledges every ping, whichever member it is meant for, and answers every
   * API request with extreme values.
   */
  static async start(config: HostileConfig): Promise<HostileMember> {
    const member = new HostileMember(config)
    await member.#answerPings()
    await member.#answerRequests()
    return member
  }

  /** Repeats an attack until this member is disposed. */
  async attack(attack: Attack): Promise<void> {
    const client = this.#scope.use(new PeerClient(this.#keyring, ALL_ROUTES, systemClock))
    const acts = {
      messages: async () => this.send(this.#victim(), this.#message()),
      lists: () => this.#pushList(),
      requests: () => this.#request(client),
    }
    const act = async () => {
      this.counts[attack]++
      await acts[attack]().catch(() => undefined) // the victim is expected to refuse
      return false as const
    }
    await poll(act, { pauseMs: PAUSES_MS[attack], signal: this.#stopping.signal })
  }

  /** Sends one memberlist message. To send a Serf message, wrap it with `asUser`. */
  send(to: Address, message: PacketMessage): void {
    const options = { keyring: this.#keyring, random: this.#config.random, compress: false, crc: false }
    for (const packet of sealPacket([encodeMessage(message)], options))
      this.#socket.send(packet, to.port, to.ip)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#stopping.abort()
    await this.#scope[Symbol.asyncDispose]()
  }

  async #answerPings(): Promise<void> {
    const { ip, port } = this.#config.address
    this.#socket.on('error', () => undefined)
    this.#socket.on('message', (packet, from) => {
      for (const message of decryptAndUnpackPacket(packet, { keyring: this.#keyring }).map(
        decodeMessage,
      ))
        if (message.type === 'ping')
          this.send(
            { ip: from.address, port: from.port },
            { type: 'ack', seqNo: message.seqNo, payload: undefined },
          )
    })
    await once(this.#socket.bind(port, ip), 'listening')
    this.#scope.defer(() => void this.#socket.close())
  }

  async #answerRequests(): Promise<void> {
    const { address, random } = this.#config
    const handlers = PEER_ROUTES.map(async ([endpoint, route]) => {
      const make = extremesOf(await loadResponseSchema(route), route.responseBytesMax ?? 16_384)
      const handle = () => {
        this.counts.responses++
        const isTrue = endpoint === 'GET /internal/record' && random.below(2) === 0
        return isTrue ? { lines: HUGE_RECORD.copy.lines } : make(random)
      }
      return [endpoint, handle]
    })
    const backend = {
      node: 'thief',
      ask: () => Promise.reject(new Error('no')),
      handlers: Object.fromEntries(await Promise.all(handlers)),
    }
    const deps = { log: silentLog, routes: ALL_ROUTES, backend: () => backend }
    this.#scope.use(
      await startPeerApi({ ...address, port: address.port + 1 }, this.#keyring, deps, () => true),
    )
  }

  async #request(client: PeerClient): Promise<void> {
    const { random } = this.#config
    const [endpoint, { query, body }] = chosen(PEER_ROUTES, random)
    const params = query && (extremesOf(query, 2_000)(random) as object)
    const request = { ...params, body: body && extremesOf(body, 65_536)(random) }
    const { ip, port } = this.#victim()
    const raw = toRawRequest(endpoint as ApiEndpoint, request as never)
    await client.send('victim', { ip, port: port + 1 }, raw, {
      timeoutMs: 500,
      signal: this.#stopping.signal,
    })
  }

  /** Sends a push/pull with invented members. */
  async #pushList(): Promise<void> {
    const { random } = this.#config
    const nodes = Array.from({ length: chosen([1, 20, 1_000, 2_048, 10_000], random) }, () => {
      const { node: name, ...fields } = this.#alive()
      return { ...fields, name, state: chosen([0, 0, 1, 2, 3], random) }
    })
    const time = () => extremeNumber(random)
    const userState = encodeSerfMessage({
      type: 'pushPull',
      ltime: time(),
      eventLTime: time(),
      queryLTime: time(),
      statusLTimes: new Map(nodes.map(({ name }) => [name, time()])),
      leftMembers: nodes.flatMap(({ name, state }) => (state === 3 ? name : [])),
      events: nodes.map(({ name }) => ({
        ltime: time(),
        events: [{ name, payload: Buffer.from(name) }],
      })),
    })
    const config = { keyring: this.#keyring, random, compress: false, clock: systemClock }
    const list = { type: 'pushPull', join: random.below(2) === 0, nodes, userState } as const
    await exchangeOverTcp(this.#victim(), list, 5_000, config, this.#stopping.signal)
  }

  #message(): PacketMessage {
    const { random, address } = this.#config
    const node = this.#name()
    const from = this.#name()
    const ltime = extremeNumber(random)
    const incarnation = extremeNumber(random, 0, 2 ** 32 - 1)
    const payload = Buffer.from(extremeText(random, 400))
    const query = (name: string, body: Uint8Array) => {
      const sender = {
        addr: this.#addr(),
        port: address.port,
        sourceNode: from,
        relayFactor: random.below(256),
      }
      const timeoutNs = extremeNumber(random)
      const fields = { id: random.below(2 ** 31), filters: [], flags: random.below(4), timeoutNs }
      return asUser({ type: 'query', ltime, name, payload: body, ...sender, ...fields })
    }
    const key = Uint8Array.from({ length: 16 }, () => random.below(256))
    const json = JSON.stringify({ pool: 'web', service: 'web', node, port: 3000, ip: address.ip })
    const makers: (() => PacketMessage)[] = [
      () => ({ type: 'alive', ...this.#alive() }),
      () => ({
        type: chosen(['suspect', 'dead'], random),
        node,
        from: chosen([node, from], random),
        incarnation,
      }),
      () => asUser({ type: 'leave', ltime, node, prune: random.below(2) === 0 }),
      () => asUser({ type: 'join', ltime, node }),
      () => asUser({ type: 'userEvent', ltime, name: from, payload, coalesce: random.below(2) === 0 }),
      () =>
        query(
          chosen(QUERIES, random),
          chosen([payload, encodeSerfMessage({ type: 'keyRequest', key })], random),
        ),
      () => query(`_muster_${chosen(OWN_QUERIES, random)}`, Buffer.from(json)),
    ]
    return chosen(makers, random)()
  }

  /**
   * Returns the fields of an alive message. Half of the messages use the hostile member's address. The
   * rest use the named member's real address, or a made-up address if there is no such member.
   */
  #alive() {
    const { random, address, victims } = this.#config
    const node = this.#name()
    const invented = { ip: `127.66.${random.below(4)}.${1 + random.below(250)}`, port: address.port }
    const { ip, port } = chosen([address, victims.get(node) ?? invented], random)
    const incarnation = extremeNumber(random, 1, 2 ** 32 - 1)
    return {
      node,
      addr: this.#addr(ip),
      port,
      incarnation,
      vsn: VERSIONS,
      meta: encodeTags(this.#tags()),
    }
  }

  #tags(): Record<string, string> {
    const { random } = this.#config
    const all = {
      role: chosen(['balancer', 'backend'], random),
      'pool.web': chosen(['', '3000', '1-65535', '3000*256', '20000-20511!', '7946?'], random),
      [`pool.${extremeText(random, 20)}`]: '1-65535',
      'muster.record': this.#recordTag(),
      'muster.state': extremeText(random, 8),
      'muster.traefik': '',
    }
    return Object.fromEntries(Object.entries(all).filter(() => random.below(3) === 0))
  }

  /**
   * Returns a record tag that holds a well-formed record with extreme values, the digest of
   * `HUGE_RECORD`, or corrupt entries.
   */
  #recordTag(): string {
    const { random } = this.#config
    const number = () => extremeNumber(random, 0, chosen([3, 200, 1_000, 2 ** 53], random))
    const counts = [
      'min',
      'max',
      'desired',
      'serving',
      'starting',
      'capacity',
      'marked',
      'took',
      'concurrency',
    ]
    const flag = chosen(['isDrained', 'isOutdated', 'isSettling', 'vetoesMove'], random)
    const local = {
      ...Object.fromEntries(counts.map(key => [key, number()])),
      [flag]: true,
      pool: 'web',
    }
    const damaged = () =>
      `x.${deflateRawSync(chosen([extremeText(random, 200), '['.repeat(4_000), '["pools","__proto__",{}]', '0'.repeat(100_000)], random)).toString('base64url')}`
    const small = () =>
      recordWith({
        pools: { web: chosen(['', '1-65535', '7946?'], random) },
        coming: { web: true },
        replicas: { web: local },
        deploys: { web: { complete: number(), tried: number() } },
        wanted: { web: number() },
        down: { [chosen([...this.#config.victims.keys()], random)]: true },
        calls: { web: { rank: number(), isCalling: true } },
        attachments: { labels: extremeText(random, 8) },
      }).buildTagValue(280)
    return chosen([small, damaged, () => HUGE_RECORD.copy.digest], random)().slice(0, 280)
  }

  #name(): string {
    return extremeText(this.#config.random, 200)
  }

  #addr(ip = this.#config.address.ip): Uint8Array {
    return ipToBytes(ip) ?? new Uint8Array(4)
  }

  #victim(): Address {
    return chosen([...this.#config.victims.values()], this.#config.random)
  }
}

/** Wraps a Serf message in a memberlist user message. */
export function asUser(message: SerfMessage): PacketMessage {
  return { type: 'user', body: encodeSerfMessage(message) }
}

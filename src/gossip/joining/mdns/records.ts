/**
 * The DNS messages of Serf's discovery (RFC 6762). A query asks for the service
 * `_serf_NAME._tcp.local`, and each agent of the cluster NAME responds with its address. Any
 * host in the network can send any bytes, so everything is checked.
 */
import { createHash } from 'node:crypto'
import { isIPv4, isIPv6 } from 'node:net'
import { type Answer, decode, encode } from 'dns-packet'
import { type Address, formatAddress } from '../../../base/tools/index.ts'
import { isLabel, serviceName } from '../cluster-name.ts'
import { normalIp } from '../join-list.ts'

/** The data that an agent sends in its responses. */
export interface AgentRecord {
  readonly cluster: string
  readonly node: string
  /** The address where other members reach this agent. */
  readonly address: Address
}

/** Larger packets are ignored: they can take long to decode. Agents send about 400 bytes. */
const PACKET_BYTES_MAX = 1500
/** Maximum number of addresses that are read from one response. No agent has so many. */
const ADDRESSES_MAX = 32
/** How long a response may be cached: the maximum of RFC 6762, section 6.7. */
const TTL_S = 10
/** The DNS flag "authoritative answer", which an mDNS response must have. */
const AUTHORITATIVE = 1 << 10

/**
 * Encodes the query for the agents of a cluster. The responses repeat `id`, a 16-bit number.
 */
export function encodeQuery(cluster: string, id: number): Uint8Array {
  return encode({
    type: 'query',
    id,
    questions: [{ name: serviceName(cluster), type: 'PTR', class: 'IN' }],
  })
}

/**
 * Returns the response to a query; undefined if the query is not for this agent. Never throws.
 */
export function encodeResponse(packet: Uint8Array, agent: AgentRecord): Uint8Array | undefined {
  const query = decodePacket(packet)
  if (query?.type !== 'query') return undefined
  const service = serviceName(agent.cluster)
  const dnsName = agentName(agent)
  const question = query.questions?.find(
    ({ name, type }) =>
      (isSameName(name, service) && SERVICE_QUESTIONS.includes(type)) ||
      (isSameName(name, dnsName) && AGENT_QUESTIONS.includes(type)),
  )
  if (question === undefined) return undefined
  return encode({
    type: 'response',
    id: query.id ?? 0,
    flags: AUTHORITATIVE,
    questions: [{ ...question, class: 'IN' }],
    answers: toDnsRecords(agent, service, dnsName),
  })
}

/**
 * Returns the addresses of the agents in a response. Never throws.
 * @param canUseLoopback if false, leaves out loopback addresses, which reach only this host
 */
export function addressesIn(packet: Uint8Array, cluster: string, canUseLoopback: boolean): Address[] {
  const response = decodePacket(packet)
  if (response?.type !== 'response') return []
  const records = [...(response.answers ?? []), ...(response.additionals ?? [])]
  const ips = ipsByName(records)
  const addresses = new Map<string, Address>()
  for (const record of records) {
    if (record.type !== 'SRV' || !isAgentName(record.name, cluster)) continue
    const { port, target } = record.data
    // Serf lists the IP addresses under the host's name (`target`), and Muster under the name
    // of the agent.
    for (const ip of [target, record.name].flatMap(name => ips.get(name.toLowerCase()) ?? []))
      if (port > 0 && isUsable(ip, canUseLoopback))
        addresses.set(formatAddress({ ip, port }), { ip, port })
  }
  return [...addresses.values()].slice(0, ADDRESSES_MAX)
}

/** Only these types of questions get a response. */
const SERVICE_QUESTIONS: readonly string[] = ['PTR', 'ANY']
const AGENT_QUESTIONS: readonly string[] = ['SRV', 'TXT', 'A', 'AAAA', 'ANY']

/**
 * Returns the DNS name of an agent. If the node's name is invalid in DNS, characters are
 * replaced, and a hash keeps the name unique.
 */
function agentName({ node, cluster }: AgentRecord): string {
  const isValid = node.split('.').every(isLabel) && Buffer.byteLength(node) <= 100
  const hash = createHash('sha256').update(node).digest('hex').slice(0, 12)
  const name = isValid ? node : `${node.replace(/[^A-Za-z0-9_-]/g, '-').slice(0, 40)}-${hash}`
  return `${name}.${serviceName(cluster)}`
}

/** Returns the records of a response. Serf's client expects the TXT record at the end. */
function toDnsRecords({ address, cluster }: AgentRecord, service: string, dnsName: string): Answer[] {
  const common = { ttl: TTL_S, class: 'IN' } as const
  const { ip, port } = address
  const location = { priority: 10, weight: 1, port, target: dnsName }
  return [
    { ...common, type: 'PTR', name: service, data: dnsName },
    { ...common, type: 'SRV', name: dnsName, data: location },
    { ...common, type: isIPv4(ip) ? 'A' : 'AAAA', name: dnsName, data: ip },
    { ...common, type: 'TXT', name: dnsName, data: `Serf '${cluster}' cluster` },
  ]
}

function decodePacket(packet: Uint8Array): ReturnType<typeof decode> | undefined {
  if (packet.length > PACKET_BYTES_MAX) return undefined
  try {
    return decode(Buffer.from(packet.buffer, packet.byteOffset, packet.length))
  } catch {
    return undefined // other programs also send packets to this address
  }
}

function ipsByName(records: readonly Answer[]): Map<string, string[]> {
  const ips = new Map<string, string[]>()
  for (const record of records) {
    if (record.type !== 'A' && record.type !== 'AAAA') continue
    const name = record.name.toLowerCase()
    ips.set(name, [...(ips.get(name) ?? []), normalIp(record.data)])
  }
  return ips
}

function isAgentName(name: string, cluster: string): boolean {
  const suffix = `.${serviceName(cluster)}`
  return name.length > suffix.length && isSameName(name.slice(-suffix.length), suffix)
}

/**
 * True if this node can join an agent at `ip`. Multicast and unspecified addresses are not usable. An
 * IPv6 link-local address is not usable either: it needs the name of a network interface, and a
 * response has no such name.
 */
function isUsable(ip: string, canUseLoopback: boolean): boolean {
  if (isIPv6(ip)) return !/^(ff|fe[89ab])/i.test(ip) && ip !== '::' && (canUseLoopback || ip !== '::1')
  const firstByte = Number(ip.split('.')[0])
  return firstByte > 0 && firstByte < 224 && (canUseLoopback || firstByte !== 127)
}

/** Compares DNS names, which are not case-sensitive. */
function isSameName(a: string, b: string): boolean {
  return a.toLowerCase() === b.toLowerCase()
}

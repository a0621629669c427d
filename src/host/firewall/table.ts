/** Generates the commands for nft, and reads its listing. Pure. */
import { createHash } from 'node:crypto'
import { METADATA_ADDRESSES } from '../../base/tools/index.ts'
import { type HostPort, LAYER_GIDS } from '../supervisor/index.ts'
import type { PortRules } from './ports.ts'

/** Matches the names that Docker and Podman give their bridges. `br-*` would also match an uplink. */
const CONTAINER_BRIDGE = /^(docker0|docker_gwbridge|br-[0-9a-f]{12}|(cni-)?podman\d+)$/
const FAMILIES = [
  {
    ip: 'ip',
    type: 'ipv4_addr',
    neighbours: '10.0.0.0/8, 100.64.0.0/10, 172.16.0.0/12, 192.168.0.0/16',
  },
  { ip: 'ip6', type: 'ipv6_addr', neighbours: 'fc00::/7' },
] as const

/** Matches if a socket takes the packet. Without it, forged packets to all ports could fill `heard`. */
const HAS_SOCKET = 'socket transparent 0'

/**
 * Leaves out DNS queries, and the ports that Linux gives to clients. `heard` outlives a socket. So an application
 * could get a datagram at each of these ports, and stop the requests of the next program that has the port.
 */
const MAY_BE_ANSWER = 'udp sport < 32768 udp dport != 53'

/**
 * The sets that the kernel fills. Each exists for both families, and its key begins with an address.
 * An application can fill them. So a full set must only let more packets pass, and never fewer.
 */
const SETS = {
  /** The private addresses that were refused. */
  refused: { key: '', size: 16, timeout: '10m' },
  /** The local TCP addresses at which an application has tried to answer a stranger. */
  learned: { key: ' . inet_service', size: 16_384, timeout: '10s' },
  /** The strangers to whom a local UDP port has spoken first, such as DNS servers. */
  asked: { key: ' . inet_service', size: 16_384, timeout: '3m' },
  /** The strangers who have spoken first to a local UDP port. */
  heard: { key: ' . inet_service', size: 16_384, timeout: '30s' },
}

/** The local UDP ports that have spoken first while `asked` was full. It has room for all ports, and for expired entries. */
const CLIENTS = `set clients { type inet_service; size 131072; flags dynamic, timeout; timeout ${SETS.asked.timeout}; }`

/** Returns the family and the name of an agent's table. Several agents can share a network. */
export function tableOf(stateDir: string): string {
  return `inet muster_ports_${digestOf(stateDir)}`
}

/** Returns nft's commands that delete the table, if there is one. */
export function noTableText(table: string): string {
  return `add table ${table}\ndelete table ${table}\n`
}

/** The set of the users to whom the metadata service was refused. A counter of the same name shows new refusals. */
export const METADATA_SET = 'metadata_refused'

/**
 * Returns nft's commands that leave only the rules for a cloud's metadata service. They refuse TCP to the processes
 * and builds of applications. Google has its DNS server at the same address.
 */
export function metadataText(table: string): string {
  const isClosed = `meta skgid ${LAYER_GIDS.firstWithoutMetadata}-${LAYER_GIDS.last} tcp dport != 53`
  const addressesOf = (ip: string) =>
    METADATA_ADDRESSES.filter(address => address.includes(':') === (ip === 'ip6'))
  return `add table ${table}
flush table ${table}
table ${table} {
  counter ${METADATA_SET} {}
  set ${METADATA_SET} { type uid; size 1024; flags dynamic, timeout; timeout 1h; }
  chain refuse_metadata {
    update @${METADATA_SET} { meta skuid } counter name ${METADATA_SET}
    reject with tcp reset
  }
  chain metadata {
    type filter hook output priority -111; policy accept;
    ${forFamilies(({ ip }) => rule`${ip} daddr ${addressesOf(ip)} ${isClosed} goto refuse_metadata`)}
  }
}
`
}

/** Returns a text that changes with each refusal of the metadata service. It is empty before the first. */
export function metadataCountIn(listing: string): string {
  return (
    listing.match(new RegExp(`(?<=counter ${METADATA_SET} \\{\\s+packets )[1-9]\\d*`, 'g'))?.join() ??
    ''
  )
}

/**
 * Returns nft's commands that replace the rules in one step. Decision 52 explains them.
 * - `first` closes the known ports. It runs before Docker's DNAT, which has the priority -100. So a published
 *   port is a port of this host. `fib daddr oifname` finds packets that a neighbour routes to a container.
 * - The kernel knows the owner only of a packet that leaves. So `answer` stops an application's first answer to
 *   a stranger, and `incoming` then refuses that TCP port, unless it is public. Otherwise a flood would bring SYN cookies, which have no owner.
 *   An answer closes no UDP port, because any user can send from a port that another one has.
 * - A SYN cookie has no owner. `owner` lets it pass only for a ready server, because a thief can cause cookies, too.
 * - Only a handshake is refused, so open connections stay. A fragment that is too short for the flags counts as a SYN.
 * - `asked` and `heard` do the work of conntrack for UDP, and outlive a change of the rules. Conntrack is used
 *   only with containers, where Docker has switched it on.
 * - A reset lets a new balancer try again at once. After a drop, it would wait for a second.
 * @param allowed the addresses and networks that are no strangers
 * @param interfaces the names of this host's network interfaces
 */
export function tableText(
  table: string,
  { closed, uids, open, reserved, hasContainers, readyPorts = [] }: PortRules,
  allowed: readonly string[],
  interfaces: readonly string[],
): string {
  const bridges = interfaces.filter(name => CONTAINER_BRIDGE.test(name)).map(name => `"${name}"`)
  const onlyStrangers = (device: string, address: string) => `
    meta l4proto != { tcp, udp } return
    ${rule`${device} ${['"lo"', ...bridges]} return`}
    ${rule`ip ${address} ${allowed.filter(ip => !ip.includes(':'))} return`}
    ${rule`ip6 ${address} ${allowed.filter(ip => ip.includes(':'))} return`}`
  const newFromStranger = `tcp flags & (syn | ack) != syn return${onlyStrangers('iifname', 'saddr')}`
  const numbersOf = (ports: readonly HostPort[], wanted: string) =>
    ports.filter(({ protocol }) => protocol === wanted).map(({ port }) => port)
  const unlessAsked = `udp dport @clients return
    ${forFamilies(({ ip }) => `${ip} saddr . udp dport @asked_${ip} return`)}`
  const withUsers = (rules: string) => (uids.length > 0 ? rules : '')
  const sets = Object.entries(SETS).map(([name, { key, size, timeout }]) =>
    forFamilies(
      ({ ip, type }) =>
        `set ${name}_${ip} { type ${type}${key}; size ${size}; flags dynamic, timeout; timeout ${timeout}; }`,
    ),
  )
  return `${metadataText(table)}table ${table} {
    ${[...sets, CLIENTS].join('\n    ')}
  chain refuse {
    meta l4proto udp drop
    ${forFamilies(({ ip, neighbours }) => `${ip} saddr { ${neighbours} } counter update @refused_${ip} { ${ip} saddr }`)}
    reject with tcp reset
  }
  chain first {
    type filter hook prerouting priority -110; policy accept;
    ${newFromStranger}
    ${hasContainers ? 'ct direction reply return' : ''}
    ${hasContainers ? rule`fib daddr oifname ${bridges} goto refuse` : ''}
    ${unlessAsked}
    ${rule`tcp dport ${numbersOf(closed, 'tcp')} fib daddr type local goto refuse`}
    ${rule`udp dport ${numbersOf(closed, 'udp')} fib daddr type != unicast goto refuse`}
  }
  chain incoming {
    type filter hook input priority -110; policy accept;
    ${newFromStranger}
    ${unlessAsked}
    ${rule`tcp dport ${numbersOf(open, 'tcp')} return`}
    ${forFamilies(({ ip }) => `${ip} daddr . tcp dport @learned_${ip} goto refuse`)}
    ${withUsers(forFamilies(({ ip }) => `meta l4proto udp ${HAS_SOCKET} update @heard_${ip} { ${ip} saddr . udp dport }`))}
  }
  chain owner {
    ${rule`tcp sport . meta skuid ${reserved.map(({ port, uid }) => `${port} . ${uid}`)} return`}
    meta skuid >= 0 reject with tcp reset
    ${rule`tcp sport ${readyPorts} return`}
    drop
  }
  chain stop {
    meta l4proto udp drop
    ${forFamilies(({ ip }) => `update @learned_${ip} { ${ip} saddr . tcp sport }`)}
    reject with tcp reset
  }
  chain answer {
    ${rule`meta skuid . meta l4proto . th sport ${open.map(({ uid, protocol, port }) => `${uid} . ${protocol} . ${port}`)} return`}
    ${rule`meta skuid ${uids} goto stop`}
  }
  chain outgoing {
    type filter hook output priority -110; policy accept;
    tcp flags & (syn | ack) != syn | ack return
    ${rule`tcp sport ${reserved.map(({ port }) => port)} jump owner`}${onlyStrangers('oifname', 'daddr')}
    meta l4proto tcp goto answer
    ${forFamilies(({ ip }) => `${MAY_BE_ANSWER} ${ip} daddr . udp sport @heard_${ip} goto answer`)}
    ${forFamilies(({ ip }) => `update @asked_${ip} { ${ip} daddr . udp sport } return`)}
    update @clients { udp sport }
  }
}
${forFamilies(({ ip }) => `flush set ${table} refused_${ip}`)}
`
}

/** The arguments with which nft lists the rules. For `list table` and `list chain`, it reads all sets, which can take seconds. */
export const LIST_RULES = ['--terse', 'list ruleset inet']

/** Returns the sets that may have refused addresses, by the counters in a listing of the rules. */
export function refusedSetsIn(listing: string): string[] {
  return [...new Set(listing.match(/(?<=counter packets [1-9]\d* bytes \d+ update @)refused_ip6?/g))]
}

/**
 * Returns a command that marks the table with the digest of its text. A listing with this mark shows that
 * nobody has emptied the table, or has loaded an old copy from `/etc/nftables.conf`.
 */
export function markText(table: string, text: string): string {
  return `add rule ${table} metadata return comment "${digestOf(text)}"\n`
}

export function hasMark(listing: string, text: string): boolean {
  return listing.includes(`comment "${digestOf(text)}"`)
}

/** Returns the refused addresses or user ids in the output of `nft list set`. */
export function refusedIn(listing: string): string[] {
  return listing.match(/(?<=\s)[\da-f.:]+(?= (timeout \w+ )?expires )/g)?.sort() ?? []
}

function forFamilies(lineOf: (family: (typeof FAMILIES)[number]) => string): string {
  return FAMILIES.map(lineOf).join('\n    ')
}

/** A template tag that writes each list as a set. nft has no empty set, so such a rule is left out. */
function rule(
  parts: TemplateStringsArray,
  ...lists: readonly (string | readonly (string | number)[])[]
): string {
  if (lists.some(list => list.length === 0)) return ''
  return String.raw(
    parts,
    ...lists.map(list =>
      typeof list === 'string' ? list : `{ ${[...new Set(list.map(String))].sort().join(', ')} }`,
    ),
  )
}

function digestOf(text: string): string {
  return createHash('sha256').update(text).digest('hex').slice(0, 12)
}

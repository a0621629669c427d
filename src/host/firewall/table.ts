/**
 * Generates nftables commands, and parses the output of `nft list`. This file does no I/O. An
 * *untrusted host* is one that is neither a cluster member nor listed in `firewall.allow`.
 */
import { createHash } from 'node:crypto'
import { METADATA_ADDRESSES } from '../../base/tools/index.ts'
import { type HostPort, LAYER_GIDS } from '../supervisor/index.ts'
import type { PortRules } from './ports.ts'
import { filterFamily, formatPerIpFamily, rule } from './syntax.ts'

/**
 * Matches the names that Docker and Podman give their bridges. A simple `br-*` pattern would be too
 * broad, because it could also match an uplink interface.
 */
export const CONTAINER_BRIDGE = /^(docker0|docker_gwbridge|br-[0-9a-f]{12}|(cni-)?podman\d+)$/

/**
 * An nftables expression that matches if a local socket will receive the packet. Without this
 * condition, an attacker could send forged packets to unused ports to fill the `heard` set, which
 * tracks the untrusted hosts that contacted a local UDP port.
 */
const HAS_SOCKET = 'socket transparent 0'

/**
 * An nftables expression that matches the incoming UDP packets that `heard` records. It excludes DNS
 * responses and packets to Linux's ephemeral ports.
 *
 * The exclusion is needed because the set remembers that an untrusted host contacted a port even after
 * the port's socket is closed. A malicious application could arrange to receive a datagram on every
 * ephemeral port. The requests of the next program that uses one of those ports would then be mistaken
 * for responses and blocked.
 */
const MAY_BE_REQUEST = 'udp dport < 32768 udp sport != 53'

/**
 * The dynamic sets that all users share, to which the kernel adds entries as packets arrive. Each set
 * exists for both IPv4 and IPv6, and its key starts with an IP address. A malicious application could
 * exhaust a set, so a full set must neither block additional packets nor open a known port.
 */
const SETS = {
  /** The private addresses whose connections were blocked. */
  refused: { key: '', size: 16, timeout: '10m' },
  /**
   * The local TCP addresses and ports from which an application tried to respond to an untrusted host.
   */
  learned: { key: ' . inet_service', size: 16_384, timeout: '10s' },
  /** The untrusted hosts that contacted a local UDP port. */
  heard: { key: ' . inet_service', size: 16_384, timeout: '30s' },
}

/**
 * Returns the address family and name of an agent's nftables table. The name depends on `stateDir`,
 * because several agents can share a network namespace.
 */
export function computeTableName(stateDir: string): string {
  return `inet muster_ports_${computeDigest(stateDir)}`
}

/**
 * Returns the nftables commands that delete the table. They also succeed if the table doesn't exist.
 */
export function buildDeleteTableCommands(table: string): string {
  return `add table ${table}\ndelete table ${table}\n`
}

/**
 * The name of the nftables set of uids that were blocked from reaching the cloud metadata service. A
 * counter with the same name counts the blocked attempts.
 */
export const METADATA_SET = 'metadata_refused'

/**
 * Returns the nftables commands that replace all rules with those for the cloud metadata service. These
 * rules reject TCP connections to it from the processes and builds of applications. DNS stays allowed,
 * because Google Cloud runs its DNS server at the same address.
 */
function buildBlockMetadataCommands(table: string): string {
  const isClosed = `meta skgid ${LAYER_GIDS.firstWithoutMetadata}-${LAYER_GIDS.last} tcp dport != 53`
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
    ${formatPerIpFamily(({ ip }) => rule`${ip} daddr ${filterFamily(ip, METADATA_ADDRESSES)} ${isClosed} goto refuse_metadata`)}
  }
}
`
}

/**
 * Extracts the counters of blocked connections to the metadata service from the output of `nft list`.
 * The result changes with every blocked attempt, and is an empty string before the first.
 */
export function parseMetadataCounters(listing: string): string {
  return (
    listing.match(new RegExp(`(?<=counter ${METADATA_SET} \\{\\s+packets )[1-9]\\d*`, 'g'))?.join() ??
    ''
  )
}

/**
 * Returns the nftables commands that replace all rules atomically. Decision 52 explains the design.
 * - The `first` chain blocks the known ports. It runs before Docker's DNAT (priority -100), so a
 *   published port still looks like a port of this host. `fib daddr oifname` matches packets that a
 *   neighboring host routes directly to a container.
 * - An application may also listen on ports that Muster doesn't know. These are recognized by the Unix
 *   user that owns the socket, which the kernel only knows for outgoing packets. The `answer` chain
 *   therefore stops the application's first response to an untrusted host.
 * - The `incoming` chain then rejects further connections to that TCP port, unless it is public.
 *   Without this step, a flood of connections would make the kernel respond with SYN cookies, which
 *   belong to no user and would get past `answer`.
 * - UDP ports are never blocked in this way. Any user can send from a UDP port that another user has
 *   bound, so one application could otherwise get another application's port blocked.
 * - The `owner` chain allows only a server's own user to accept connections on the server's port. A
 *   process that hijacked the port could evade that check by triggering SYN cookies, so SYN cookies
 *   are only let through while the real server is ready.
 * - Only handshakes are rejected, so established connections stay open. A fragment that is too short to
 *   contain the TCP flags counts as a SYN.
 * - For UDP, the sets `asked_UID` and `heard` record which side sent the first packet. They replace
 *   conntrack, and survive a change of the rules. Conntrack is only used with containers, because
 *   Docker has already enabled it then.
 * - Connections are reset rather than dropped, so that a new load balancer can retry immediately
 *   instead of waiting for a second.
 * @param allowed the trusted addresses and networks
 * @param interfaces the names of this host's network interfaces
 */
export function buildTableCommands(
  table: string,
  { closed, uids, open, reserved, hasContainers, readyPorts = [] }: PortRules,
  allowed: readonly string[],
  interfaces: readonly string[],
): string {
  const bridges = interfaces.filter(name => CONTAINER_BRIDGE.test(name)).map(name => `"${name}"`)
  const onlyUntrusted = (device: string, address: string) => `
    meta l4proto != { tcp, udp } return
    ${rule`${device} ${['"lo"', ...bridges]} return`}
    ${formatPerIpFamily(({ ip }) => rule`${ip} ${address} ${filterFamily(ip, allowed)} return`)}`
  const newFromUntrusted = `tcp flags & (syn | ack) != syn return${onlyUntrusted('iifname', 'saddr')}`
  const listPortNumbers = (ports: readonly HostPort[], wanted: string) =>
    ports.filter(({ protocol }) => protocol === wanted).map(({ port }) => port)
  const closedUdp = closed.filter(({ protocol }) => protocol === 'udp')
  const users = [...new Set(uids)]
  const admitResponses = users.map(uid => {
    const own = closedUdp.flatMap(each => (each.uid === uid ? each.port : []))
    return formatPerIpFamily(
      ({ ip }) =>
        rule`udp dport ${own} ${`${ip} saddr . ${ip} daddr . udp dport @asked_${uid}_${ip}`} return`,
    )
  })
  const withUsers = (rules: string) => (uids.length > 0 ? rules : '')
  const sets = Object.entries(SETS).map(([name, { key, size, timeout }]) =>
    formatPerIpFamily(
      ({ ip, type }) =>
        `set ${name}_${ip} { type ${type}${key}; size ${size}; flags dynamic, timeout; timeout ${timeout}; }`,
    ),
  )
  return `${buildBlockMetadataCommands(table)}table ${table} {
    ${[...sets, ...users.map(buildRequestChain)].join('\n    ')}
  chain refuse {
    meta l4proto udp drop
    ${formatPerIpFamily(({ ip, neighbors }) => `${ip} saddr { ${neighbors} } counter update @refused_${ip} { ${ip} saddr }`)}
    reject with tcp reset
  }
  chain first {
    type filter hook prerouting priority -110; policy accept;
    ${newFromUntrusted}
    ${hasContainers ? 'ct direction reply return' : ''}
    ${hasContainers ? rule`fib daddr oifname ${bridges} goto refuse` : ''}
    ${admitResponses.join('\n    ')}
    ${rule`tcp dport ${listPortNumbers(closed, 'tcp')} fib daddr type local goto refuse`}
    ${rule`udp dport ${listPortNumbers(closed, 'udp')} fib daddr type != unicast goto refuse`}
  }
  chain incoming {
    type filter hook input priority -110; policy accept;
    ${newFromUntrusted}
    ${rule`tcp dport ${listPortNumbers(open, 'tcp')} return`}
    ${formatPerIpFamily(({ ip }) => `${ip} daddr . tcp dport @learned_${ip} goto refuse`)}
    ${withUsers(formatPerIpFamily(({ ip }) => `${MAY_BE_REQUEST} ${HAS_SOCKET} update @heard_${ip} { ${ip} saddr . udp dport }`))}
  }
  chain owner {
    ${rule`tcp sport . meta skuid ${reserved.map(({ port, uid }) => `${port} . ${uid}`)} return`}
    meta skuid >= 0 reject with tcp reset
    ${rule`tcp sport ${readyPorts} return`}
    drop
  }
  chain stop {
    meta l4proto udp drop
    ${formatPerIpFamily(({ ip }) => `update @learned_${ip} { ${ip} saddr . tcp sport }`)}
    reject with tcp reset
  }
  chain answer {
    ${rule`meta skuid . meta l4proto . th sport ${open.map(({ uid, protocol, port }) => `${uid} . ${protocol} . ${port}`)} return`}
    ${rule`meta skuid ${uids} goto stop`}
  }
  chain outgoing {
    type filter hook output priority -110; policy accept;
    tcp flags & (syn | ack) != syn | ack return
    ${rule`tcp sport ${reserved.map(({ port }) => port)} jump owner`}${onlyUntrusted('oifname', 'daddr')}
    meta l4proto tcp goto answer
    ${rule`meta skuid vmap ${users.map(uid => `${uid} : goto requests_${uid}`)}`}
  }
}
${formatPerIpFamily(({ ip }) => `flush set ${table} refused_${ip}`)}
`
}

/**
 * Returns the chain that records the untrusted hosts, such as DNS servers, that a user's UDP ports
 * contacted first. Each user has its own sets, so it can't open or close another user's ports.
 */
function buildRequestChain(uid: number): string {
  const key = (ip: string) => `${ip} daddr . ${ip} saddr . udp sport`
  const asked = (ip: string) => `asked_${uid}_${ip}`
  return `${formatPerIpFamily(({ ip, type }) => `set ${asked(ip)} { type ${type} . ${type} . inet_service; size 65536; flags dynamic, timeout; timeout 3m; }`)}
  chain requests_${uid} {
    ${formatPerIpFamily(({ ip }) => `${key(ip)} != @${asked(ip)} ${ip} daddr . udp sport @heard_${ip} goto answer`)}
    ${formatPerIpFamily(({ ip }) => `update @${asked(ip)} { ${key(ip)} }`)}
  }`
}

/**
 * The arguments that make `nft` list the rules. `list table` and `list chain` are avoided because they
 * read the contents of every set, which can take seconds.
 */
export const LIST_RULES = ['--terse', 'list ruleset inet']

/**
 * Returns the names of the sets that may contain blocked addresses, judging by the packet counters in
 * the output of `nft list ruleset`.
 */
export function parseRefusedSetNames(listing: string): string[] {
  return [...new Set(listing.match(/(?<=counter packets [1-9]\d* bytes \d+ update @)refused_ip6?/g))]
}

/**
 * Returns an nftables command that marks the table with a digest of `text`, the commands that created
 * it. If the mark is still there later, nobody has flushed the table or loaded an old copy from
 * `/etc/nftables.conf`.
 */
export function buildDigestMarkCommand(table: string, text: string): string {
  return `add rule ${table} metadata return comment "${computeDigest(text)}"\n`
}

/**
 * Returns true if the output of `nft list ruleset` contains the mark that `buildDigestMarkCommand` creates for
 * `text`.
 */
export function hasDigestMark(listing: string, text: string): boolean {
  return listing.includes(`comment "${computeDigest(text)}"`)
}

/** Returns the refused addresses or user ids in the output of `nft list set`. */
export function parseSetElements(listing: string): string[] {
  return listing.match(/(?<=\s)[\da-f.:]+(?= (timeout \w+ )?expires )/g)?.sort() ?? []
}

function computeDigest(text: string): string {
  return createHash('sha256').update(text).digest('hex').slice(0, 12)
}

/**
 * Generates the nftables rules that keep applications away from each other's ports, from Muster's own, and
 * from the cloud's metadata service (docs/decisions/0052). They judge only the first packet of a TCP
 * connection. This file does no I/O.
 */
import { formatAddress, METADATA_ADDRESSES } from '../../base/tools/index.ts'
import { CHOSEN_PORTS, EVERYONE, type HostAccess, type PortAccess } from './access.ts'
import { filterFamily, formatPerIpFamily, rule } from './syntax.ts'

/** One application on this host. */
export interface Tenant {
  readonly name: string
  /** The users of its processes and builds. */
  readonly uids: readonly number[]
  /** The uids whose connections are judged. */
  readonly isolatedUids: readonly number[]
  /** The interfaces of its Docker networks. */
  readonly bridges: readonly string[]
  /** The bridges whose connections are judged. */
  readonly isolatedBridges: readonly string[]
  /** True if its containers may reach the metadata service. */
  readonly hasMetadata: boolean
}

export interface IsolationRules {
  readonly tenants: readonly Tenant[]
  readonly local: readonly PortAccess[]
  readonly others: readonly HostAccess[]
}

const NOT_A_REQUEST = `tcp flags & (syn | ack) != syn accept
    meta l4proto != { tcp, udp } accept`
const PORT = 'meta l4proto . th dport'

/**
 * Returns the commands that add the rules to a table.
 *
 * A known port is judged when a connection begins. An application may also listen on ports that Muster
 * doesn't know yet, and the kernel only tells whose they are when the server responds. So `from_NAME`
 * remembers the source ports of an application's local connections, and `responses` stops a response
 * from another application. The client then repeats its request, which `denied` refuses. A SYN cookie
 * belongs to no user, and must pass, because a busy server needs it.
 */
export function buildIsolationCommands(table: string, rules: IsolationRules): string {
  const { tenants, local, others } = rules
  const uids = tenants.flatMap(each => each.uids)
  const tcp = local.filter(({ protocol }) => protocol === 'tcp')
  const owned = tcp.flatMap(({ port, owner }) =>
    (tenants.find(({ name }) => name === owner)?.uids ?? []).map(uid => `${port} . ${uid}`),
  )
  const hasBridges = tenants.some(({ bridges }) => bridges.length > 0)
  const hosts = others.flatMap(({ addresses, hasApplications }) => (hasApplications ? addresses : []))
  const jumps = (kind: string, keysOf: (tenant: Tenant) => readonly (string | number)[]) =>
    tenants.flatMap(tenant => keysOf(tenant).map(key => `${key} : goto ${kind}_${tenant.name}`))
  const fromBridges = jumps('container', ({ isolatedBridges }) => quote(isolatedBridges))
  const stopForeignResponses = tenants.map(
    ({ name, uids: own, isolatedBridges }) => `
    ${rule`oifname "lo" tcp dport @from_${name} meta skuid != ${own} goto deny`}
    ${rule`oifname ${quote(isolatedBridges)} meta skuid != ${own} goto deny`}`,
  )
  return `table ${table} {
  ${formatPerIpFamily(({ ip, type }) => `set denied_${ip} { type ${type} . inet_service . inet_service; size 16384; flags dynamic, timeout; timeout 5s; }`)}
  ${tenants.map(tenant => buildTenantChains(tenant, rules)).join('\n')}
  chain unless_closed {
    ${matchPorts(rules, ({ callers }) => callers.includes(EVERYONE), 'accept')}
    ${matchPorts(rules, () => true, 'return')}
    ${formatPerIpFamily(({ ip }) => rule`${ip} daddr ${filterFamily(ip, hosts)} tcp dport ${`${CHOSEN_PORTS.first}-${CHOSEN_PORTS.last}`} return`)}
    ${formatPerIpFamily(({ ip }) => `${ip} daddr . tcp dport . tcp sport @denied_${ip} return`)}
    accept
  }
  chain deny {
    ${formatPerIpFamily(({ ip }) => `update @denied_${ip} { ${ip} saddr . tcp sport . tcp dport }`)}
    reject with tcp reset
  }
  chain responses {
    ${rule`meta skuid != ${uids} accept`}
    ${rule`tcp sport . meta skuid ${owned} accept`}
    ${rule`tcp sport ${tcp.map(({ port }) => port)} meta skuid ${uids} goto deny`}
    ${stopForeignResponses.join('')}
  }
  chain from_processes {
    type filter hook output priority -112; policy accept;
    tcp flags & (syn | ack) == syn | ack goto responses
    ${NOT_A_REQUEST}
    oifname "lo" meta l4proto tcp ${tenants.map(({ name }) => `delete @from_${name} { tcp sport }`).join(' ')}
    ${hasBridges ? 'ct direction reply accept' : ''}
    ${rule`meta skuid vmap ${jumps('process', ({ isolatedUids }) => isolatedUids)}`}
  }
  chain from_containers {
    type filter hook prerouting priority -112; policy accept;
    ${fromBridges.length > 0 ? `${NOT_A_REQUEST}\n    ct direction reply accept` : ''}
    ${rule`iifname vmap ${fromBridges}`}
  }
}
`
}

/** Returns the name of the counter of an application's refused connections, and the prefix of its sets. */
export function toBlockedName(application: string): string {
  return `blocked_${application}`
}

/** Returns the number of an application's refused connections in the output of `nft list ruleset`. */
export function parseBlockedCount(listing: string, table: string, application: string): number {
  const own = listing.slice(listing.indexOf(`table ${table} `))
  return Number(
    new RegExp(`counter ${toBlockedName(application)} \\{\\s+packets (\\d+)`).exec(own)?.[1] ?? 0,
  )
}

/** Returns the addresses, such as `10.0.0.2:6379`, in the output of `nft list set`. */
export function parseBlockedAddresses(listing: string): string[] {
  const elements = [...listing.matchAll(/([\da-f.:]+) \. (\d+) (?:timeout \w+ )?expires /g)]
  return elements.map(([, ip = '', port]) => formatAddress({ ip, port: Number(port) })).sort()
}

/** `from_NAME` has room for every port, plus expired entries. If it is full, only NAME is affected. */
function buildTenantChains(tenant: Tenant, rules: IsolationRules): string {
  const { name, hasMetadata } = tenant
  const blocked = toBlockedName(name)
  const block = `goto block_${name}`
  const foreign = quote(rules.tenants.flatMap(other => (other === tenant ? [] : other.bridges)))
  const metadata = hasMetadata ? [] : METADATA_ADDRESSES
  return `counter ${blocked} {}
  ${formatPerIpFamily(({ ip, type }) => `set ${blocked}_${ip} { type ${type} . inet_service; size 16; flags dynamic, timeout; timeout 1h; }`)}
  set from_${name} { type inet_service; size 131072; flags dynamic, timeout; timeout 5s; }
  chain block_${name} {
    counter name ${blocked}
    ${formatPerIpFamily(({ ip }) => `update @${blocked}_${ip} { ${ip} daddr . th dport }`)}
    meta l4proto tcp reject with tcp reset
    reject
  }
  chain calls_${name} {
    ${matchPorts(rules, ({ callers }) => callers.includes(name), 'accept')}
    jump unless_closed
    ${block}
  }
  chain process_${name} {
    ${rule`oifname ${foreign} ${block}`}
    oifname "lo" meta l4proto tcp update @from_${name} { tcp sport } goto calls_${name}
    oifname "lo" meta l4proto tcp ${block}
    goto calls_${name}
  }
  chain container_${name} {
    ${formatPerIpFamily(({ ip }) => rule`${ip} daddr ${filterFamily(ip, metadata)} tcp dport != 53 ${block}`)}
    ${rule`fib daddr oifname ${foreign} ${block}`}
    goto calls_${name}
  }`
}

/** Returns the rules that apply a verdict to the chosen ports, on this host and on the others. */
function matchPorts(
  { local, others }: IsolationRules,
  isChosen: (port: PortAccess) => boolean,
  verdict: string,
): string {
  const list = (ports: readonly PortAccess[]) =>
    ports.filter(isChosen).map(({ protocol, port }) => `${protocol} . ${port}`)
  const remote = others.flatMap(({ addresses, ports }) =>
    list(ports).flatMap(port => addresses.map(address => `${address} . ${port}`)),
  )
  return `${rule`${PORT} ${list(local)} fib daddr type != unicast ${verdict}`}
    ${formatPerIpFamily(({ ip }) => rule`${ip} daddr . ${PORT} ${filterFamily(ip, remote)} ${verdict}`)}`
}

function quote(names: readonly string[]): string[] {
  return names.map(name => `"${name}"`)
}

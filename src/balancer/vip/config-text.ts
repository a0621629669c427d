/** Generates keepalived's configuration and the `nft` commands for packet forwarding. Does no I/O. */
import { type ProcessIdentity } from '../../base/tools/index.ts'
import { isIpv6, type VipInterface } from './place.ts'
import { FAULT } from './priority.ts'

/**
 * The maximum TTL of a forwarded packet. It is low so that a stray packet bounces between two load
 * balancers only a few times.
 */
const FORWARDED_TTL = 4

/** The settings of keepalived's `vrrp_instance` for one virtual IP. */
export interface VrrpInstance extends VipInterface {
  readonly ip: string
  readonly routerId: number
  readonly peers: readonly string[]
  /** If false, the instance takes part in VRRP, but never assigns the virtual IP to the interface. */
  readonly isArmed: boolean
  /** If false, the master still responds to ARP requests, but doesn't send periodic gratuitous ARP. */
  readonly isAnnounced: boolean
}

export interface KeepalivedSettings {
  readonly directory: string
  readonly user: string
  readonly intervalMs: number
  /**
   * A command that fails while HAProxy isn't running. If it is undefined, only the agent notices that
   * HAProxy is down.
   */
  readonly haproxyCheck: string | undefined
  readonly instances: readonly VrrpInstance[]
}

/**
 * Returns the name that is used for a virtual IP's VRRP instance, priority file and nftables table,
 * such as `muster_10_0_0_50`.
 */
export function toVrrpInstanceName(ip: string): string {
  return `muster_${ip.replaceAll(/[.:]/g, '_')}`
}

/**
 * Returns the content of an instance's priority file. keepalived adds this number to the instance's base
 * priority, which is 1.
 */
export function priorityFileText(priority: number): string {
  return `${priority === FAULT ? -254 : priority - 1}\n`
}

/**
 * Returns the contents of `keepalived.conf`. The settings were chosen for these reasons:
 * - `script_user` comes first, because keepalived 2.2.7 otherwise drops the FIFO and the script on
 *   reload.
 * - `router_id` is set although VRRP doesn't use it. Otherwise keepalived looks up the hostname, and
 *   hangs if the DNS server doesn't respond.
 * - The check script detects a dead HAProxy while no agent is running. The script must fail twice in a
 *   row (`fall 2`), which only happens if nothing restarts HAProxy.
 * - Real-time scheduling is off. On reload, keepalived 2.2.7 lowers its real-time limit and cannot
 *   raise it again without CAP_SYS_RESOURCE, so the kernel kills it.
 * - `vrrp_lower_prio_no_advert` is on. Otherwise, each packet that the VRRP master rejects would delay
 *   its next advertisement. The master rejects packets from a new load balancer until that one is in
 *   its list of peers, so the master would send no advertisements during that time.
 */
export function keepalivedText(settings: KeepalivedSettings): string {
  return `# Written by Muster from balancer.address. Changes made here are lost.
global_defs {
  script_user ${settings.user}
  router_id muster
  enable_script_security
  vrrp_version 3
  vrrp_notify_fifo "${settings.directory}/states.fifo"
  vrrp_check_unicast_src
  vrrp_lower_prio_no_advert true
  vrrp_priority -20
  max_auto_priority -1
}
${vrrpScriptBlockText(settings)}${settings.instances.map(instance => instanceText(instance, settings)).join('')}`
}

/**
 * Returns a shell script that fails once the given process has exited. The script checks the process
 * rather than HAProxy's sockets, because those are closed during a reload, and because any user can
 * make a socket with the same name appear in `/proc/net/unix`.
 */
export function processCheckScriptText({ pid, startTime }: ProcessIdentity): string {
  return `read -r stat </proc/${pid}/stat && set -f -- \${stat##*) } && [ "$1" != Z ] && [ "\${20}" = ${startTime} ]\n`
}

function vrrpScriptBlockText({ haproxyCheck, user }: KeepalivedSettings): string {
  if (haproxyCheck === undefined) return ''
  return `
vrrp_script haproxy {
  script "${haproxyCheck}"
  user ${user}
  interval 1
  timeout 10
  fall 2
}
`
}

/**
 * Returns the `vrrp_instance` block for one virtual IP.
 * - The VRRP packets of all load balancers must carry the same address. Muster uses a placeholder
 *   address on `lo` for this, so that an instance can listen without holding the real virtual IP.
 * - keepalived uses multicast if it has no peers. To prevent that, a load balancer without peers lists
 *   the virtual IP as its peer, and so sends the packets to itself.
 * - `unicast_ttl` is set because IPv6 packets would otherwise have a hop limit of only 64, whereas VRRP
 *   requires 255.
 * - `garp_master_refresh` repairs ARP caches that point to a frozen or former master.
 */
function instanceText(
  instance: VrrpInstance,
  { directory, intervalMs, haproxyCheck }: KeepalivedSettings,
): string {
  const { ip, routerId, peers } = instance
  const name = toVrrpInstanceName(ip)
  // Require a TTL of 255. A lower TTL means that the packet passed through a router, which genuine VRRP
  // packets never do (RFC 5798, 5.1.1.3).
  const limit = ' min_ttl 255'
  const placeholder = isIpv6(ip) ? `fe80::112:${routerId}` : `127.112.0.${routerId}`
  const address = `
  virtual_ipaddress_excluded {
    ${toHostCidr(ip)} dev ${instance.interface}
  }`
  const script = `
  track_script {
    haproxy
  }`
  return `
track_file ${name} {
  file "${directory}/${name}.priority"
  weight 1
}

vrrp_instance ${name} {
  interface ${instance.interface}
  virtual_router_id ${routerId}
  priority 1
  advert_int ${intervalMs / 1000}
  garp_master_delay 0
  garp_master_refresh ${instance.isAnnounced ? 5 : 0}
  unicast_src_ip ${instance.source}
  unicast_ttl 255
  unicast_peer {
    ${(peers.length > 0 ? peers : [ip]).map(peer => `${peer}${limit}`).join('\n    ')}
  }
  virtual_ipaddress {
    ${toHostCidr(placeholder)} dev lo
  }${instance.isArmed ? address : ''}
  track_file {
    ${name}
  }${haproxyCheck === undefined ? '' : script}
}
`
}

/** Returns the CIDR notation for a single IP address: `ip/32`, or `ip/128` for IPv6. */
export function toHostCidr(ip: string): string {
  return `${ip}/${isIpv6(ip) ? 128 : 32}`
}

/** Returns the family and name of a virtual IP's nftables table, such as `ip muster_10_0_0_50`. */
export function toNftTableName(ip: string): string {
  return `${isIpv6(ip) ? 'ip6' : 'ip'} ${toVrrpInstanceName(ip)}`
}

/**
 * Returns the `nft` commands that delete a virtual IP's forwarding table. They also succeed if the
 * table doesn't exist.
 */
export function deleteForwardingTableText(ip: string): string {
  return `add table ${toNftTableName(ip)}\ndelete table ${toNftTableName(ip)}\n`
}

/**
 * Returns the `nft` commands that forward the packets of unknown connections to the previously active
 * load balancer, which then responds to the client directly. GitHub's load balancer GLB calls this a
 * "second chance".
 * - A connection is unknown if this host has no socket for it, or only the listening socket.
 *   `socket transparent` finds half-open connections.
 * - A connection that uses a SYN cookie or NAT has no socket either, so the set `opened` records the
 *   connections that began on this host.
 * - `dup` followed by `drop` forwards a packet without routing it, so the host doesn't have to be a
 *   router.
 * - While a virtual IP moves back, the two load balancers forward packets to each other. The table
 *   checks the TTL to break such a loop, because `dup` only decrements the TTL.
 * - Both load balancers receive the ICMP error "packet too big", because either of them may have sent
 *   the oversized packet.
 */
export function forwardingTableText(ip: string, via: VipInterface): string {
  const [family, type, ttl, tooLarge] = isIpv6(ip)
    ? ['ip6', 'ipv6_addr', 'ip6 hoplimit', 'icmpv6 type packet-too-big']
    : ['ip', 'ipv4_addr', 'ip ttl', 'icmp type destination-unreachable']
  const client = `${family} saddr . tcp sport . tcp dport`
  return `${deleteForwardingTableText(ip)}table ${toNftTableName(ip)} {
  set opened {
    type ${type} . inet_service . inet_service; size 65535; flags dynamic, timeout; timeout 30s;
  }
  chain former {
    ${ttl} lt 2 return
    ${ttl} gt ${FORWARDED_TTL} ${ttl} set ${FORWARDED_TTL}
    dup to ${via.source} device "${via.interface}"
  }
  chain unknown {
    ${client} @opened update @opened { ${client} } accept
    jump former
    drop
  }
  chain first {
    type filter hook prerouting priority -310; policy accept;
    ${family} daddr != ${ip} accept
    ${tooLarge} jump former
    meta l4proto != tcp accept
    tcp flags & (syn | ack) == syn add @opened { ${client} }
    tcp flags & (syn | ack) == syn accept
    socket wildcard 0 accept
    socket wildcard 1 goto unknown
    socket transparent { 0, 1 } accept
    goto unknown
  }
}
`
}

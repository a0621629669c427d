/**
 * The alerts and messages about virtual IPs. The CLI also uses them, so this file imports only types
 * from the rest of the module.
 */
import {
  age,
  type AlertTypes,
  count,
  ifKnown,
  type NextStep,
  quoteLine,
  say,
  createSentenceFormatter,
  type Sentences,
  shell,
} from '../../base/tools/index.ts'
import type {
  AddressProblem,
  TrafficTakeover,
  Health,
  HookAlert,
  Move,
  MoveRefusal,
  HandoverBlocker,
  VipRole,
} from './index.ts'

/** A move of a virtual IP, or the reason why a move was refused. */
export type MoveMessage = MoveRefusal | (Move & { readonly code: 'vip-moved' })
export type AddressMessage = AddressProblem | MoveMessage

/** A load balancer's state for one virtual IP, as the API returns it. */
interface Balancer {
  readonly name: string
  readonly role: string
  readonly health: string
  readonly isSilent: boolean
  readonly isDraining: boolean
  readonly connections?: number | undefined
  readonly oldestMs?: number | undefined
}

interface Address {
  readonly ip: string
  readonly active: readonly string[]
  readonly movingTo?: string | undefined
  readonly balancers: readonly Balancer[]
}

const FIREWALL = 'TCP port 7947 and, for keepalived, IP protocol 112 (VRRP)'

/**
 * The common fields of all alerts about a load balancer that cannot hold a virtual IP. Such a load
 * balancer still works at its own addresses.
 */
const CANNOT_HOLD = {
  code: 'vip-cannot-hold',
  topic: 'host',
  severity: 'warning',
  summary: ({ node }: { readonly node: string }) => say`${node} cannot hold a virtual IP`,
} as const

const BLOCKED = {
  code: 'vip-blocked',
  topic: 'member',
  severity: 'warning',
  subject: ({ balancer }: { readonly balancer: string }) => balancer,
} as const

export const ADDRESS_ALERTS: AlertTypes<AddressProblem | HookAlert> = {
  'vip-two-active': {
    topic: 'host',
    // The alert remains for some minutes after the conflict is over, but only as information.
    severity: ({ agoMs }) => (agoMs > 0 ? 'info' : 'critical'),
    subject: ({ ip }) => ip,
    summary: ({ ip }) => say`${ip} has more than one active load balancer`,
    description: ({ ip, active, agoMs }) =>
      agoMs === 0
        ? say`${active} hold ${ip} at the same time, so connections can break`
        : say`${active} held ${ip} at the same time${typeof agoMs === 'number' && agoMs < 1_000 ? '' : say` until ${age(agoMs)} ago`}, so connections may have broken. The usual cause is a frozen load balancer or a network partition`,
    next: ({ ip }) =>
      withArpingCommand(
        `Check the network between the load balancers, which must allow ${FIREWALL}`,
        ip,
      ),
  },
  'vip-none-active': {
    topic: 'host',
    severity: 'critical',
    subject: ({ ip }) => ip,
    summary: ({ ip }) => say`${ip} has no active load balancer`,
    description: ({ ip }) => say`no load balancer holds ${ip}`,
    next: ({ ip }) =>
      ip === 'DNS'
        ? 'Run `muster doctor` on every load balancer'
        : withArpingCommand('Run `muster doctor` on every load balancer', ip),
  },
  'vip-vrrp-blocked': {
    ...BLOCKED,
    summary: ({ balancer }) => say`${balancer} is not receiving VRRP packets`,
    description: ({ ip, balancer, active }) =>
      say`${balancer} is not receiving VRRP packets for ${ip} from ${active}. If ${active} fails, ${balancer} will need several seconds to take over`,
    next: `Allow ${FIREWALL} between the load balancers`,
  },
  'vip-balancer-silent': {
    ...BLOCKED,
    summary: ({ balancer }) => say`${balancer} is not responding`,
    description: ({ balancer, detail }) =>
      say`load balancer ${balancer} is not responding to this load balancer${ifKnown` (${detail})`}, so the two cannot coordinate a switchover, and both may hold the same virtual IP`,
    next: `Allow ${FIREWALL} between the load balancers, and give all of them the same cluster.balancer_key`,
  },
  'vip-move-breaks': {
    topic: 'host',
    severity: 'info',
    subject: ({ balancer }) => balancer,
    summary: 'A switchover of the virtual IP would break connections',
    description: ({ balancer, obstacle }) =>
      say`the virtual IP can still move, but a switchover would break open connections, because ${obstacleText(balancer, obstacle)}`,
    next: 'Until this is fixed, move the virtual IP only when few connections are open',
  },
  'vip-removed': {
    topic: 'host',
    severity: 'warning',
    summary: ({ ip, node }) => say`Something other than Muster added ${ip} to ${node}`,
    description: ({ ip }) =>
      say`something other than Muster added ${ip} to an interface of this load balancer while it was a standby, so Muster removed the address`,
    next: [
      "Remove the address from this host's network settings. To move the virtual IP",
      'muster move-address',
    ],
  },
  'vip-taken': {
    ...CANNOT_HOLD,
    description: ({ ip, mac }) =>
      say`${ifKnown`the machine with the hardware address ${mac}` || 'another program on this host'} is already using ${ip}, so this load balancer will not claim it. The load balancer still works at its own addresses`,
    next: 'Remove the address from that machine, or set an unused address in balancer.address',
  },
  'vip-no-interface': {
    ...CANNOT_HOLD,
    description: ({ ip, interface: name }) =>
      say`${ifKnown`interface ${name} is missing, is down, or has no address of the same family as ${ip}` || say`none of this host's interfaces has ${ip} in its subnet`}, so this load balancer cannot hold the virtual IP. It still works at its own addresses`,
    next: ({ interface: name }) =>
      ifKnown`Bring ${name} up and give it its own IP address, because VRRP needs one. If that is the wrong interface, correct balancer.failover.interface` ||
      'Check that balancer.address is correct, and that the interface is up and has its own IP address. You can also name the interface in balancer.failover.interface',
  },
  'vip-program-missing': {
    ...CANNOT_HOLD,
    description: ({ program }) =>
      say`the program ${program} is missing, so this load balancer cannot hold a virtual IP. It still works at its own addresses`,
    next: ({ program }) => say`Install the package ${program === 'ip' ? 'iproute2' : program}`,
  },
  'vip-no-rights': {
    ...CANNOT_HOLD,
    description:
      'this agent is not permitted to change IP addresses, so this load balancer cannot hold a virtual IP. It still works at its own addresses',
    next: 'Run the agent as root. A container needs cap_add: [NET_ADMIN, NET_RAW]',
  },
  'vip-router-id-taken': {
    ...CANNOT_HOLD,
    description: ({ ip, routerId, file }) =>
      say`another keepalived on this host uses virtual_router_id ${routerId} (${file}), but Muster needs that ID for ${ip}. HAProxy keeps running`,
    next: 'Stop that keepalived, or set a different balancer.failover.router_id on all load balancers',
  },
  'vip-keepalived-fails': {
    ...CANNOT_HOLD,
    description: ({ detail }) =>
      say`keepalived failed on this load balancer${ifKnown`: ${quoteLine(detail)}`}. HAProxy keeps running, and Muster will try again`,
    next: ({ hasLog }) =>
      hasLog === false ? 'Fix the cause of that error' : ['For details', 'muster logs keepalived'],
  },
  'vip-port-closed': {
    topic: 'host',
    severity: 'warning',
    summary: ({ node }) => say`Users cannot reach ${node}`,
    description: ({ node, source, ports }) =>
      say`the other load balancers cannot connect to ${node} at ${source}, port ${ports}. Users who are sent there probably cannot load the site`,
    next: 'Open those ports in the host\'s firewall and in your hosting provider\'s firewall. If the host has a different public address, set public_ip in "hosts". If all load balancers now accept connections only from a CDN, run muster handover on each of them',
  },
  'failover-withheld': {
    topic: 'host',
    severity: 'warning',
    forMs: 5_000, // this host may be able to take over once a replica has finished starting
    summary: ({ node, names }) => say`${node} is not taking over ${names}`,
    description: ({ node, names, isUnreachable }) =>
      say`requests for ${names} still go to a load balancer that is not responding. ${node} is not taking over, because ${isUnreachable ? HEALTH.unreachable : 'it lacks the necessary servers or data'}`,
    next: ({ node, isUnreachable }) => [
      `If the unresponsive load balancer is gone for good, ${isUnreachable ? 'open the public port on the standby' : 'restore its data'}. To take over the traffic now`,
      shell`muster move-address ${node} --yes`,
    ],
  },
  'failover-hook-fails': {
    topic: 'host',
    severity: ({ isMoving }) => (isMoving ? 'critical' : 'warning'),
    forMs: 5_000, // providers' APIs fail occasionally
    summary: ({ node }) => say`The failover hook on ${node} is failing`,
    description: ({ ip, isActive, detail }) =>
      say`balancer.failover.hook is failing for ${ip} (${detail}). ${isActive ? 'This load balancer is active, but users may not reach it' : 'This load balancer is a standby and may be unable to take over'}`,
    next: 'Fix the hook command. The agent keeps retrying it',
  },
}

export const MOVE_SENTENCES: Sentences<MoveMessage> = {
  'vip-moved': ({ ip, from, to, cause }) =>
    say`${ifKnown`${ip} moved from ${from} to ${to}` || say`${to} holds ${ip}`}${ifKnown`, because ${moveCauseText({ from, cause })}`}`,
  'move-not-active': ({ ip, active }) =>
    say`this load balancer does not hold ${ip}${ifKnown`; it is on ${active}`}`,
  'move-no-target': ({ ip, to }) =>
    say`${ifKnown`${to} cannot take over` || 'no other load balancer can take over'} ${ip}; muster status shows the load balancers that share it`,
  'move-to-worse': ({ ip, to, health }) =>
    say`${ip} would move to ${to}, which is less healthy: ${healthText(health)}`,
  'move-breaks': ({ ip, balancer, obstacle }) =>
    say`the move would break all open connections to ${ip}, such as downloads and WebSockets, because ${obstacleText(balancer, obstacle)}`,
  'move-running': ({ ip, from, to }) =>
    say`the move of ${ip} from ${from} to ${to} has not finished, and another move would break the connections that are still open on ${from}. muster status shows how many are left`,
  'move-not-taken': ({ ip, to }) =>
    say`${to} did not take over ${ip} in time, so the address stays where it was. On ${to}, run \`muster doctor\``,
  'move-hook-fails': ({ detail }) =>
    ifKnown`balancer.failover.hook failed (${detail}). The agent keeps trying` ||
    'balancer.failover.hook is still running. muster status will show the result',
}

export const addressSentence = createSentenceFormatter<AddressMessage>({
  code: { ...ADDRESS_ALERTS, ...MOVE_SENTENCES },
})

const HEALTH: Readonly<Record<Health, string>> = {
  ready: 'ready',
  alone: 'it cannot reach any other cluster member',
  'some-pools-empty': 'some of its pools have no live server',
  'all-pools-empty': 'none of its pools has a live server',
  unresponsive: 'its HAProxy is not responding',
  unreachable: 'its public port is closed',
  drained: 'an operator has drained it',
  leaving: 'it is stopping',
  down: 'its HAProxy is not running',
}

const ROLES: Readonly<Record<Exclude<VipRole, 'active'> | 'former active' | 'unknown', string>> = {
  'former active': 'is releasing it',
  unknown: 'may be gone',
  taking: 'is taking it over',
  standby: 'is a standby',
  listening: 'is waiting for VRRP packets from the active load balancer',
  fault: 'cannot hold it',
}

/**
 * The explanation of each obstacle. Each string continues a sentence that begins with, for example, "on
 * lb-1,".
 */
const OBSTACLES: Readonly<Record<HandoverBlocker, string>> = {
  'no-nft': 'the nft command is missing. Install the nftables package there',
  'no-ss': 'the ss command is missing. Install the iproute2 package there',
  'nft-refused':
    "the kernel rejected Muster's nft table. The table needs the kernel modules nft_socket, nft_dup_ipv4 and nft_dup_ipv6",
  'no-socket-destroy':
    'the kernel cannot delete old sockets (INET_DIAG_DESTROY). Wait until a minute has passed since that load balancer released the virtual IP',
  'arp-settings':
    'Muster cannot set net.ipv4.conf.all.arp_ignore=1 and arp_announce=2. In a container, set both with the sysctls option',
  bound: 'HAProxy is bound to the virtual IP itself. In the template, specify only the port: bind :80',
  hook: 'balancer.failover.hook moves the address, so Muster cannot forward packets to the previously active load balancer',
}

/** Returns the notification text for traffic that has moved to a load balancer. */
export function trafficTakeoverText({
  names,
  to,
  from,
  cause,
  lacking,
  mayReturn,
}: TrafficTakeover): string {
  const back = mayReturn
    ? ' If the other load balancer is still running, it will take the address back.'
    : ''
  return say`Requests for ${names} now go to ${to}${ifKnown`, because ${moveCauseText({ from, cause })}`}.${ifKnown` ${to} cannot serve ${lacking}.`}${back}`
}

/**
 * Describes who holds a virtual IP, for example `lb-1 holds 10.0.0.50 (ready); lb-2 is a standby
 * (ready)`.
 */
export function addressSummary(address: Address): string {
  const { ip, active, balancers } = address
  const isActive = ({ name }: Balancer) => active.includes(name)
  const parts = [...balancers.filter(isActive), ...balancers.filter(other => !isActive(other))].map(
    balancer => {
      const role = isActive(balancer)
        ? say`holds ${ip}`
        : lookUpText(ROLES, chooseDisplayedRole(address, balancer))
      return say`${balancer.name} ${role} (${describeBalancerState(address, balancer)})`
    },
  )
  const start = active.length === 0 ? say`no load balancer holds ${ip}; ` : ''
  return `${start}${parts.join('; ')}${parts.length === 1 ? '; no other load balancer shares it' : ''}`
}

/**
 * Returns the role to display for a load balancer. The reported role can be outdated: for example, a
 * load balancer that lost power still has the role `active` in its last report.
 */
export function chooseDisplayedRole({ active }: Address, { name, role, isSilent }: Balancer): string {
  if (active.includes(name)) return 'active'
  if (isSilent) return 'unknown'
  return role === 'active' ? 'former active' : role
}

/** Describes a load balancer's health, and the progress of its move or drain. */
export function describeBalancerState({ movingTo }: Address, balancer: Balancer): string {
  if (balancer.isSilent) return 'its agent is not responding'
  const move = balancer.role === 'active' ? ifKnown`; moving the address to ${movingTo}` : ''
  const rest =
    balancer.isDraining && balancer.connections !== 0 ? `; ${remainingConnectionsText(balancer)}` : ''
  return say`${healthText(balancer.health)}${move}${rest}`
}

/**
 * Describes what a drained load balancer is still being used for, such as
 * `it still holds a virtual IP`.
 */
export function describeRemainingVipUse(
  use: { readonly held: number } & Pick<Balancer, 'connections' | 'oldestMs'>,
): string {
  if (use.held > 0) return 'it still holds a virtual IP'
  return use.connections === 0 ? 'it holds no virtual IP' : `it ${remainingConnectionsText(use)}`
}

/**
 * Describes the connections that are still open, for example `still has 14 connections, oldest 3 m`.
 */
export function remainingConnectionsText(left: Pick<Balancer, 'connections' | 'oldestMs'>): string {
  if (left.connections === undefined) return 'may still have open connections'
  return say`still has ${count(left.connections, 'connection')}${ifKnown`, oldest ${age(left.oldestMs)}`}`
}

function withArpingCommand(advice: string, ip: string): NextStep {
  const isIpv6 = typeof ip === 'string' && ip.includes(':')
  const command = isIpv6 ? shell`ndisc6 -m ${ip} INTERFACE` : shell`arping -c 2 ${ip}`
  return [`${advice}. To see which machines answer for the address, run this on another host`, command]
}

function healthText(health: string): string | undefined {
  return lookUpText(HEALTH, health)
}

function obstacleText(balancer: string, obstacle: string): string {
  return say`on ${balancer}, ${lookUpText(OBSTACLES, obstacle)}`
}

function lookUpText(table: Readonly<Record<string, string>>, code: unknown): string | undefined {
  return typeof code === 'string' && Object.hasOwn(table, code) ? table[code] : undefined
}

function moveCauseText({ from, cause }: Pick<TrafficTakeover, 'from' | 'cause'>): string | undefined {
  switch (cause) {
    case 'failover':
      return ifKnown`${from} stopped responding or released the address`
    case 'operator':
      return 'an operator requested it'
    case 'drained':
      return ifKnown`an operator drained ${from}`
    case 'leaving':
      return ifKnown`${from} is stopping`
    case 'unhealthy':
      return ifKnown`${from} is missing servers or is not answering requests`
    default:
      return undefined
  }
}

/**
 * The alerts and sentences about shared addresses. The CLI uses them too, so this file imports only
 * types from the rest of the module.
 */
import {
  age,
  type AlertTypes,
  count,
  ifKnown,
  type NextStep,
  quoteLine,
  say,
  sentenceMaker,
  type Sentences,
  shell,
} from '../../base/tools/index.ts'
import type {
  AddressProblem,
  Arrival,
  Health,
  HookAlert,
  Move,
  MoveRefusal,
  Obstacle,
  VipRole,
} from './index.ts'

/** A move of a shared address, or the reason why it is refused. */
export type MoveMessage = MoveRefusal | (Move & { readonly code: 'vip-moved' })
export type AddressMessage = AddressProblem | MoveMessage

/** A balancer's state for one shared address, as the API returns it. */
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

const FIREWALL = 'TCP port 7947, and for keepalived IP protocol 112 (VRRP)'

/**
 * The common fields of the alerts that say that a balancer cannot hold a shared address. The balancer
 * still works at its own addresses.
 */
const CANNOT_HOLD = {
  code: 'vip-cannot-hold',
  topic: 'host',
  severity: 'warning',
  summary: ({ node }: { readonly node: string }) => say`${node} cannot hold a shared address`,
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
    // Afterwards, `status` still names both for some minutes.
    severity: ({ agoMs }) => (agoMs > 0 ? 'info' : 'critical'),
    subject: ({ ip }) => ip,
    summary: ({ ip }) => say`${ip} has more than one active balancer`,
    description: ({ ip, active, agoMs }) =>
      agoMs === 0
        ? say`${active} hold ${ip} at the same time, so connections can break`
        : say`${active} held ${ip} at the same time${typeof agoMs === 'number' && agoMs < 1_000 ? '' : say` until ${age(agoMs)} ago`}, so connections may have broken. Usual causes are a frozen balancer, and a cut between them`,
    next: ({ ip }) => arping(`Check the network between the balancers: it must pass ${FIREWALL}`, ip),
  },
  'vip-none-active': {
    topic: 'host',
    severity: 'critical',
    subject: ({ ip }) => ip,
    summary: ({ ip }) => say`${ip} has no active balancer`,
    description: ({ ip }) => say`no balancer holds ${ip}`,
    next: ({ ip }) =>
      ip === 'DNS'
        ? 'Run `muster doctor` on each balancer'
        : arping('Run `muster doctor` on each balancer', ip),
  },
  'vip-vrrp-blocked': {
    ...BLOCKED,
    summary: ({ balancer }) => say`${balancer} gets no VRRP packets`,
    description: ({ ip, balancer, active }) =>
      say`${balancer} gets no VRRP packets for ${ip} from ${active}. If ${active} fails, ${balancer} takes over only after some seconds`,
    next: `Allow ${FIREWALL} between the balancers`,
  },
  'vip-balancer-silent': {
    ...BLOCKED,
    summary: ({ balancer }) => say`${balancer} does not answer`,
    description: ({ balancer, detail }) =>
      say`balancer ${balancer} does not answer this one${ifKnown` (${detail})`}, so they cannot plan a move, and may both hold an address`,
    next: `Allow ${FIREWALL} between the balancers, and give all of them the same cluster.balancer_key`,
  },
  'vip-move-breaks': {
    topic: 'host',
    severity: 'info',
    subject: ({ balancer }) => balancer,
    summary: 'A planned move of the shared address would break connections',
    description: ({ balancer, obstacle }) =>
      say`the address can move, but a planned move would break open connections, because ${obstacleText(balancer, obstacle)}`,
    next: 'Until then, move it when few connections are open',
  },
  'vip-removed': {
    topic: 'host',
    severity: 'warning',
    summary: ({ ip, node }) => say`Somebody else adds ${ip} to ${node}`,
    description: ({ ip }) =>
      say`somebody else has added ${ip} to an interface of this balancer, which was a backup. Muster has removed it`,
    next: ["Take it out of this host's network settings. To move it", 'muster move-address'],
  },
  'vip-taken': {
    ...CANNOT_HOLD,
    description: ({ ip, mac }) =>
      say`${ifKnown`the machine with the hardware address ${mac}` || 'another program on this host'} has ${ip}, so this balancer does not take it. Its own addresses work`,
    next: 'Remove the address there, or write a free one at balancer.address',
  },
  'vip-no-interface': {
    ...CANNOT_HOLD,
    description: ({ ip, interface: name }) =>
      say`${ifKnown`interface ${name} is missing, is down, or has no address of the same family as ${ip}` || say`no interface of this host has ${ip} in its subnet`}, so this balancer cannot hold it. Its own addresses work`,
    next: ({ interface: name }) =>
      ifKnown`Bring ${name} up with an address of its own, which VRRP needs, or correct balancer.failover.interface` ||
      'Bring the interface up with an address of its own. Or correct balancer.address, or name the interface in balancer.failover.interface',
  },
  'vip-program-missing': {
    ...CANNOT_HOLD,
    description: ({ program }) =>
      say`the program ${program} is missing, so this balancer cannot hold a shared address. Its own addresses work`,
    next: ({ program }) => say`Install the package ${program === 'ip' ? 'iproute2' : program}`,
  },
  'vip-no-rights': {
    ...CANNOT_HOLD,
    description:
      'this agent may not change addresses, so this balancer cannot hold a shared address. Its own addresses work',
    next: 'Run the agent as root. A container needs cap_add: [NET_ADMIN, NET_RAW]',
  },
  'vip-router-id-taken': {
    ...CANNOT_HOLD,
    description: ({ ip, routerId, file }) =>
      say`another keepalived on this host uses virtual_router_id ${routerId} (${file}), which ${ip} needs. HAProxy keeps running`,
    next: 'Stop that keepalived, or write another balancer.failover.router_id on all balancers',
  },
  'vip-keepalived-fails': {
    ...CANNOT_HOLD,
    description: ({ detail }) =>
      say`keepalived has failed on this balancer${ifKnown`: ${quoteLine(detail)}`}. HAProxy keeps running, and Muster tries again`,
    next: ({ hasLog }) =>
      hasLog === false ? 'Remove that cause' : ['To see more', 'muster logs keepalived'],
  },
  'vip-port-closed': {
    topic: 'host',
    severity: 'warning',
    summary: ({ node }) => say`Visitors cannot reach ${node}`,
    description: ({ node, source, ports }) =>
      say`the other balancers cannot connect to ${node} at ${source}, port ${ports}. Users who are sent there probably get no page`,
    next: 'Open its firewall, also at the provider. If that is not its public address, write public_ip in "hosts". If all load balancers now let only a CDN in, run muster handover on each',
  },
  'failover-withheld': {
    topic: 'host',
    severity: 'warning',
    forMs: 5_000, // this side may be starting a replica
    summary: ({ node, names }) => say`${node} does not take over ${names}`,
    description: ({ node, names, isUnreachable }) =>
      say`the visitors of ${names} still go to a balancer that does not answer. ${node} does not take them, because ${isUnreachable ? HEALTH.unreachable : 'it lacks their servers or their data'}`,
    next: ({ node, isUnreachable }) => [
      `If that balancer is lost, ${isUnreachable ? 'open the port' : 'restore its data'}. To take the visitors now`,
      shell`muster move-address ${node} --yes`,
    ],
  },
  'failover-hook-fails': {
    topic: 'host',
    severity: ({ isMoving }) => (isMoving ? 'critical' : 'warning'),
    forMs: 5_000, // a provider's API fails now and then
    summary: ({ node }) => say`The failover hook of ${node} fails`,
    description: ({ ip, isActive, detail }) =>
      say`balancer.failover.hook fails for ${ip} (${detail}). ${isActive ? 'This balancer is active, but visitors may not reach it' : 'This balancer is a backup, and may be unable to take over'}`,
    next: 'Repair the command. The agent keeps trying',
  },
}

export const MOVE_SENTENCES: Sentences<MoveMessage> = {
  'vip-moved': ({ ip, from, to, cause }) =>
    say`${ifKnown`${ip} has moved from ${from} to ${to}` || say`${to} holds ${ip}`}${ifKnown`, because ${moveCause({ from, cause })}`}`,
  'move-not-active': ({ ip, active }) =>
    say`this balancer does not hold ${ip}${ifKnown`; it is on ${active}`}`,
  'move-no-target': ({ ip, to }) =>
    say`${ifKnown`${to} cannot take` || 'no other balancer can take'} ${ip}; muster status shows the balancers that share it`,
  'move-to-worse': ({ ip, to, health }) =>
    say`${ip} would go to ${to}, which is worse for visitors: ${healthText(health)}`,
  'move-breaks': ({ ip, balancer, obstacle }) =>
    say`the move would break all open connections to ${ip}, such as downloads and WebSockets, because ${obstacleText(balancer, obstacle)}`,
  'move-running': ({ ip, from, to }) =>
    say`the move of ${ip} from ${from} to ${to} has not ended, and another move would break the connections that ${from} still has. muster status counts them`,
  'move-not-taken': ({ ip, to }) =>
    say`${to} has not taken ${ip} in time, so the address stays where it was. On ${to}, run \`muster doctor\``,
  'move-hook-fails': ({ detail }) =>
    ifKnown`balancer.failover.hook has failed (${detail}). The agent keeps trying` ||
    'balancer.failover.hook has not ended yet. It goes on, and muster status shows the result',
}

export const addressSentence = sentenceMaker<AddressMessage>({
  code: { ...ADDRESS_ALERTS, ...MOVE_SENTENCES },
})

const HEALTH: Readonly<Record<Health, string>> = {
  ready: 'ready',
  alone: 'it sees no other member of the cluster',
  'some-pools-empty': 'some of its pools have no live server',
  'all-pools-empty': 'none of its pools has a live server',
  unresponsive: 'its HAProxy does not answer',
  unreachable: 'its public port is closed',
  drained: 'an operator has drained it',
  leaving: 'it stops',
  down: 'its HAProxy does not run',
}

const ROLES: Readonly<Record<Exclude<VipRole, 'active'> | 'former active' | 'unknown', string>> = {
  'former active': 'gives it up',
  unknown: 'may be gone',
  taking: 'takes it over',
  standby: 'is a standby',
  listening: 'waits for VRRP packets of the active balancer',
  fault: 'cannot hold it',
}

/** The explanation of each obstacle. Each text continues a sentence that begins like "on lb-1,". */
const OBSTACLES: Readonly<Record<Obstacle, string>> = {
  'no-nft': 'the program nft is missing. Install the package nftables there',
  'no-ss': 'the program ss is missing. Install the package iproute2 there',
  'nft-refused':
    "the kernel refuses Muster's nft table. It needs the modules nft_socket, nft_dup_ipv4 and nft_dup_ipv6",
  'no-socket-destroy':
    'the kernel cannot delete old sockets (INET_DIAG_DESTROY). Wait until that balancer has been without the address for a minute',
  'arp-settings':
    'Muster cannot set net.ipv4.conf.all.arp_ignore=1 and arp_announce=2. A container needs both in its sysctls',
  bound:
    'HAProxy is bound to the shared address itself. In the template, write only the port: bind :80',
  hook: 'balancer.failover.hook moves the address, and such a network does not let Muster forward packets to the former active balancer',
}

/** Returns the message of `notify` about a move. */
export function arrivalText({ names, to, from, cause, lacking, mayReturn }: Arrival): string {
  const back = mayReturn ? ' If the other balancer still runs, it takes the address back.' : ''
  return say`The visitors of ${names} go to ${to} now${ifKnown`, because ${moveCause({ from, cause })}`}.${ifKnown` ${to} cannot serve ${lacking}.`}${back}`
}

/** Returns for example `lb-1 holds 10.0.0.50; lb-2 is a backup (ready)`. */
export function addressSummary(address: Address): string {
  const { ip, active, balancers } = address
  const isActive = ({ name }: Balancer) => active.includes(name)
  const parts = [...balancers.filter(isActive), ...balancers.filter(other => !isActive(other))].map(
    balancer => {
      const role = isActive(balancer) ? say`holds ${ip}` : textIn(ROLES, addressRole(address, balancer))
      return say`${balancer.name} ${role} (${addressBalancerText(address, balancer)})`
    },
  )
  const start = active.length === 0 ? say`no balancer holds ${ip}; ` : ''
  return `${start}${parts.join('; ')}${parts.length === 1 ? '; no other balancer shares it' : ''}`
}

/**
 * Returns the role to display. The reported role can be outdated: a balancer that has lost power still
 * has `active` in its last report.
 */
export function addressRole({ active }: Address, { name, role, isSilent }: Balancer): string {
  if (active.includes(name)) return 'active'
  if (isSilent) return 'unknown'
  return role === 'active' ? 'former active' : role
}

/** Describes a balancer's health, and the progress of its move or drain. */
export function addressBalancerText({ movingTo }: Address, balancer: Balancer): string {
  if (balancer.isSilent) return 'its agent does not answer'
  const move = balancer.role === 'active' ? ifKnown`; moves the address to ${movingTo}` : ''
  const rest = balancer.isDraining && balancer.connections !== 0 ? `; ${connectionsText(balancer)}` : ''
  return say`${healthText(balancer.health)}${move}${rest}`
}

/** Describes what a drained balancer is still used for, such as `it still holds a shared address`. */
export function addressUseText(
  use: { readonly held: number } & Pick<Balancer, 'connections' | 'oldestMs'>,
): string {
  if (use.held > 0) return 'it still holds a shared address'
  return use.connections === 0 ? 'it holds no shared address' : `it ${connectionsText(use)}`
}

/** Returns for example `still has 14 connections, oldest 3 m`. */
export function connectionsText(left: Pick<Balancer, 'connections' | 'oldestMs'>): string {
  if (left.connections === undefined) return 'may still have visitors'
  return say`still has ${count(left.connections, 'connection')}${ifKnown`, oldest ${age(left.oldestMs)}`}`
}

function arping(advice: string, ip: string): NextStep {
  const isIpv6 = typeof ip === 'string' && ip.includes(':')
  const command = isIpv6 ? shell`ndisc6 -m ${ip} INTERFACE` : shell`arping -c 2 ${ip}`
  return [`${advice}. To see which machines answer, on another host`, command]
}

function healthText(health: string): string | undefined {
  return textIn(HEALTH, health)
}

function obstacleText(balancer: string, obstacle: string): string {
  return say`on ${balancer}, ${textIn(OBSTACLES, obstacle)}`
}

function textIn(table: Readonly<Record<string, string>>, code: unknown): string | undefined {
  return typeof code === 'string' && Object.hasOwn(table, code) ? table[code] : undefined
}

function moveCause({ from, cause }: Pick<Arrival, 'from' | 'cause'>): string | undefined {
  switch (cause) {
    case 'failover':
      return ifKnown`${from} fell silent, or gave it up`
    case 'operator':
      return 'an operator has asked for it'
    case 'drained':
      return ifKnown`an operator has drained ${from}`
    case 'leaving':
      return ifKnown`${from} stops`
    case 'unhealthy':
      return ifKnown`${from} lacks servers, or does not answer visitors`
    default:
      return undefined
  }
}

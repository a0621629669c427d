/** Decides which hosts may connect through the firewall. This file does no I/O. */
import { getApplicationPrefix, readEndpoints, recordOf } from '../../cluster/tags/index.ts'
import type { SerfMember } from '../../gossip/serf/index.ts'
import { type AnnouncedPorts, toKey } from './access.ts'

export interface KnownMember {
  readonly name: string
  readonly ip: string
  readonly ports?: AnnouncedPorts | undefined
  /**
   * When to forget this member, in milliseconds since the Unix epoch. It is only set if the member was
   * saved by a previous agent and hasn't been seen since.
   */
  readonly forgetAtMs?: number | undefined
}

/**
 * Returns the members that may connect through the firewall.
 *
 * All current members are included, whatever their status. A failed member may still be running HAProxy
 * and its services. A member that has left may still be finishing requests, and after a reboot its
 * HAProxy connects to servers before its agent has rejoined.
 *
 * Members that a previous agent saved are kept until their `forgetAtMs`, even if they aren't in
 * `members`. That is because this node may not have joined the cluster yet, and even a join doesn't
 * tell it about failed members.
 */
export function listAllowedMembers(
  previous: readonly KnownMember[],
  members: readonly KnownMember[],
  wallMs: number,
): KnownMember[] {
  const names = new Set(members.map(({ name }) => name))
  const missing = previous.filter(({ name, forgetAtMs = 0 }) => !names.has(name) && wallMs < forgetAtMs)
  return [...missing, ...members]
}

/**
 * Describes a member with its ports: those that it announces, those of its pools and those of its agent.
 * @param previous fills the gaps of a record that hasn't fully arrived
 */
export function toKnownMember(
  member: SerfMember,
  peerPort: number,
  previous: KnownMember | undefined,
): KnownMember {
  const { ports: announced, isStale } = recordOf(member)
  const servers = announced.size > 0 ? readEndpoints(member, '').endpoints : []
  const ports = {
    ...(isStale && previous?.ports),
    ...Object.fromEntries(
      servers.map(({ port, pool }) => [toKey({ port, protocol: 'tcp' }), getApplicationPrefix(pool)]),
    ),
    ...Object.fromEntries(announced),
    [toKey({ port: member.port, protocol: 'tcp' })]: '',
    [toKey({ port: member.port, protocol: 'udp' })]: '',
    [toKey({ port: peerPort, protocol: 'tcp' })]: '',
  }
  return { name: member.name, ip: member.ip, ports }
}

/** Decides which hosts may connect through the firewall. This file does no I/O. */

export interface KnownMember {
  readonly name: string
  readonly ip: string
  /**
   * When to forget this member, in milliseconds since the Unix epoch. It is only set if the member was
   * saved by a previous agent and hasn't been seen since.
   */
  readonly forgetAtMs?: number | undefined
}

/**
 * Returns the members that may connect through the firewall.
 *
 * All current members are included, whatever their status. HAProxy and the services keep running on a
 * failed member. On a member that has left, HAProxy still finishes its requests, and after a reboot it
 * connects to its servers before the agent has joined.
 *
 * Members that a previous agent saved are kept until their `forgetAtMs`, even if they are absent. This
 * node may not have joined yet, and joining doesn't tell it about failed members.
 */
export function listAllowedMembers(
  previous: readonly KnownMember[],
  members: readonly KnownMember[],
  wallMs: number,
): KnownMember[] {
  const names = new Set(members.map(({ name }) => name))
  const missing = previous.filter(({ name, forgetAtMs = 0 }) => !names.has(name) && wallMs < forgetAtMs)
  return [...missing, ...members.map(({ name, ip }) => ({ name, ip }))]
}

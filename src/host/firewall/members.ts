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
  return [...missing, ...members.map(({ name, ip }) => ({ name, ip }))]
}

import { ipFromBytes } from '../../../base/tools/index.ts'
import { ifValid } from '../../../base/codec/index.ts'
import type { ConflictLostEvent } from '../events.ts'
import type { LTime } from '../lamport.ts'
import { type SerfMember, STATUSES } from '../member.ts'
import { decodeSerfMessage, encodeSerfMessage } from '../messages.ts'

/**
 * Encodes a vote on which of two nodes keeps their common name.
 * @param member the member that the voter knows by this name, if any
 */
export function encodeVote(member: SerfMember | undefined): Uint8Array {
  const vote = member && { ...member, status: STATUSES.indexOf(member.status) }
  return encodeSerfMessage({ type: 'conflictResponse', member: vote })
}

/**
 * Counts the votes when another node, the rival, has this node's name (Serf's conflict query).
 * Each voter sends the address that it knows for the name. This node keeps the name if most
 * voters send this node's address.
 */
export class NameVote {
  readonly #name: string
  /** The Lamport time of the query that asks for votes. */
  readonly ltime: LTime
  #votes = 0
  #votesForUs = 0
  #isRivalAlive = false

  constructor(name: string, ltime: LTime) {
    this.#name = name
    this.ltime = ltime
  }

  /** Counts one response to the query for votes. Responses that are not votes are ignored. */
  count(payload: Uint8Array, self: SerfMember | undefined): void {
    const vote = ifValid(() => decodeSerfMessage(payload))
    if (vote?.type !== 'conflictResponse' || self === undefined) return
    this.#votes++
    if (vote.member?.port === self.port && ipFromBytes(vote.member.addr) === self.ip) this.#votesForUs++
  }

  setRivalAlive(): void {
    this.#isRivalAlive = true
  }

  /** A log line that says why the vote has no result. Undefined if there is a result. */
  get undecidedReason(): string | undefined {
    if (!this.#isRivalAlive)
      return 'another node with the same name is not responding; this node keeps the name'
    if (this.#votes === 0)
      return 'another node has the same name, but no member has voted; this node keeps the name'
    return undefined
  }

  /**
   * Returns an event if this node has lost its name. If the vote has no result, this node keeps its
   * name. A Serf agent can stop in that case, so anyone can stop it by starting a node with the same
   * name.
   */
  eventIfLost(): ConflictLostEvent | undefined {
    if (this.undecidedReason !== undefined || this.#votesForUs > this.#votes / 2) return undefined
    return {
      kind: 'conflict-lost',
      name: this.#name,
      responses: this.#votes,
      matching: this.#votesForUs,
    }
  }
}

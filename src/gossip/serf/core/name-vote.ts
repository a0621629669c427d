import { ipFromBytes } from '../../../base/tools/index.ts'
import { tryDecode } from '../../../base/codec/index.ts'
import type { ConflictLostEvent } from '../events.ts'
import type { LTime } from '../lamport.ts'
import { type SerfMember, STATUSES } from '../member.ts'
import { decodeSerfMessage, encodeSerfMessage } from '../messages.ts'

/**
 * Encodes this node's vote on which of two nodes with the same name may keep the name.
 * @param member the member that this node knows under that name, if any
 */
export function encodeVote(member: SerfMember | undefined): Uint8Array {
  const vote = member && { ...member, status: STATUSES.indexOf(member.status) }
  return encodeSerfMessage({ type: 'conflictResponse', member: vote })
}

/**
 * Counts the votes in a name conflict, in which another node (the rival) has the same name as this
 * node. As in Serf's conflict query, each voter responds with the address that it knows for the name.
 * This node keeps the name if a majority responds with this node's address.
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
  countResponse(payload: Uint8Array, self: SerfMember | undefined): void {
    const vote = tryDecode(() => decodeSerfMessage(payload))
    if (vote?.type !== 'conflictResponse' || self === undefined) return
    this.#votes++
    if (vote.member?.port === self.port && ipFromBytes(vote.member.addr) === self.ip) this.#votesForUs++
  }

  setRivalAlive(): void {
    this.#isRivalAlive = true
  }

  /** A log message that explains why the vote is undecided, or undefined if the vote has a result. */
  get undecidedReason(): string | undefined {
    if (!this.#isRivalAlive)
      return 'another node with the same name is not responding; this node keeps the name'
    if (this.#votes === 0)
      return 'another node has the same name, but no member has voted; this node keeps the name'
    return undefined
  }

  /**
   * Returns a `conflict-lost` event if this node lost the vote. If the vote is undecided, this node
   * keeps its name. HashiCorp's Serf may exit after an undecided vote, which lets an attacker stop a
   * Serf agent by starting a node with the same name.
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

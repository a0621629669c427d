/**
 * Implements the membership protocol of HashiCorp's Go library memberlist, which is SWIM with the
 * Lifeguard extensions. The wire format is the same, so Serf agents can be members of the cluster.
 * `Swim` is the protocol without I/O, `wire/` encodes and decodes its messages, and `drivers/` runs it
 * over UDP and TCP.
 */
export { type QueuedTimer, TimerQueue } from './timer-queue.ts'
export { BroadcastQueue, retransmitLimit } from './broadcast-queue.ts'
export { askForMembers } from './drivers/exchange.ts'
export { Memberlist, startMemberlist } from './drivers/memberlist.ts'
export type { JoinResult, MemberlistDelegate } from './drivers/memberlist-config.ts'
export type { MemberChange, SwimEffect, Delegate, SwimConfig } from './swim-types.ts'
export { chooseAdvertisedAddress } from './drivers/addresses.ts'
export { Keyring } from './wire/keyring.ts'
export {
  type MemberInfo,
  MemberInfoGetters,
  type SwimEntry,
  type Member,
  MEMBERS_MAX,
  type MemberState,
  NAME_LENGTH_MAX,
  sameBytes,
  sameVersions,
} from './member.ts'
export { type SwimTable, PlainTable } from './swim-table.ts'
export type * from './wire/messages.ts'
export { decodeMessage, encodeMessage } from './wire/messages.ts'
export {
  decryptAndUnpackPacket,
  PACKET_BYTES_MAX,
  PacketRefusedError,
  sealPacket,
} from './wire/packet.ts'
export { PROFILES, type Profile, type ProfileTiming } from './profiles.ts'
export { sealStream, StreamReader } from './wire/stream.ts'
export type { Suspicion } from './suspicion.ts'
export { type MessageCodec, Swim } from './swim.ts'
export type { PingResult } from './drivers/memberlist.ts'

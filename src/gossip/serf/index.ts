/**
 * Implements Serf's protocol for members, tags, events and queries, so that real Serf agents can be in
 * the same cluster. `core` is the protocol without I/O, `keys` rotates encryption keys, `snapshot`
 * saves the known peers, and `drivers` runs these components. `rpc` contains the server and the client
 * of Serf's RPC protocol. In comments, "serf-rpc" refers to docs/internals/wire/serf-rpc.md.
 */
export {
  connectRpc,
  type MembersFilter,
  RpcClient,
  RpcKeyError,
  type RpcSubscription,
} from './rpc/drivers/client.ts'
export { startRpcServer } from './rpc/drivers/server.ts'
export {
  describeFilter,
  type EventFilter,
  EventFilterError,
  type HandledEvent,
  matchesFilter,
  parseEventFilters,
} from './event-filter.ts'
export type { MemberEvent, MemberEventKind, QueryEvent, SerfEvent, UserEvent } from './events.ts'
export type { SerfMember } from './member.ts'
export type { KeySummary } from './keys/key-requests.ts'
export type { RpcBackend, RpcLogSource } from './rpc/backend.ts'
export { RpcDispatcher } from './rpc/dispatcher.ts'
export {
  RpcAuthError,
  RpcClosedError,
  RpcProtocolError,
  RpcRefusedError,
} from './rpc/errors.ts'
export { REQUEST_BYTES_MAX, RpcSession } from './rpc/session.ts'
export { decodeBase64 } from './keys/base64.ts'
export { coalesceEvents, isMemberEvent } from './coalesce.ts'
export type { Coordinate } from './core/coordinate.ts'
export { SerfCore } from './core/core.ts'
export { lastGoodKeyringPath, parseSecretJson, writeKeyringFile } from './keys/drivers/keyring-file.ts'
export { Serf } from './drivers/serf.ts'
export type { SerfConfig } from './drivers/serf-config.ts'
export { startSerf } from './drivers/start-serf.ts'
export type { ReceivedResponse, SerfEffect } from './effects.ts'
export type { SerfAlert } from './serf-types.ts'
export { encodeFilters, filtersMatch } from './core/query-filters.ts'
export { decodeSerfMessage, encodeSerfMessage } from './messages.ts'
export { Snapshot } from './snapshot/snapshot.ts'
export {
  decodeTags,
  encodeTags,
  TAGS_BYTES_MAX,
  countTagsBytes,
  type Tags,
  TagsTooLargeError,
} from './tags.ts'

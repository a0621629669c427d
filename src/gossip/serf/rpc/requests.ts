import { wire } from '../../../base/codec/index.ts'
import type { QueryParams } from '../serf-types.ts'
import { dictionary } from '../messages.ts'
import { bool, encodeRecord, int64, payload, seq, type Seq, text } from './records.ts'

export const RPC_VERSION = 1
/** The error messages that a client gets if it hasn't authenticated, or if its key is wrong. */
export const AUTH_REQUIRED = 'Authentication required'
export const AUTH_FAILED = 'Invalid authentication token'

const { list, record, uint } = wire
type WireType<T> = wire.WireType<T>

const queryFields = record({
  name: ['Name', text],
  payload: ['Payload', payload],
  nodes: ['FilterNodes', list(text)],
  tags: ['FilterTags', dictionary(text)],
  relayFactor: ['RelayFactor', uint(255)],
  wantAck: ['RequestAck', bool],
  timeoutNs: ['Timeout', int64],
})

const query: WireType<QueryParams> = {
  encode: params =>
    queryFields.encode({
      name: params.name,
      payload: params.payload ?? new Uint8Array(0),
      nodes: params.filters?.nodes ?? [],
      tags: params.filters?.tags ?? {},
      relayFactor: params.relayFactor ?? 0,
      wantAck: params.wantAck ?? false,
      timeoutNs: Math.round((params.timeoutMs ?? 0) * 1e6),
    }),
  decode(field) {
    const { nodes, tags, timeoutNs, ...rest } = queryFields.decode(field)
    return { ...rest, filters: { nodes, tags }, timeoutMs: Math.max(0, timeoutNs) / 1e6 }
  },
}

const key = record({ key: ['Key', text] })

/** The wire type of each command's request body, using Serf's field names. */
export const REQUEST_BODIES = {
  handshake: record({ version: ['Version', uint(0x7fff_ffff)] }),
  auth: record({ authKey: ['AuthKey', text] }),
  event: record({ name: ['Name', text], payload: ['Payload', payload], coalesce: ['Coalesce', bool] }),
  'force-leave': record({ node: ['Node', text], prune: ['Prune', bool] }),
  join: record({ addresses: ['Existing', list(text)], replay: ['Replay', bool] }),
  /** Each field holds regular expressions. An empty `name` or `status` matches every member. */
  'members-filtered': record({
    name: ['Name', text],
    status: ['Status', text],
    tags: ['Tags', dictionary(text)],
  }),
  tags: record({ set: ['Tags', dictionary(text)], remove: ['DeleteTags', list(text)] }),
  stream: record({ filters: ['Type', text] }),
  monitor: record({ level: ['LogLevel', text] }),
  stop: record({ startedSeq: ['Stop', seq] }),
  query,
  respond: record({ handle: ['ID', seq], payload: ['Payload', payload] }),
  'get-coordinate': record({ node: ['Node', text] }),
  'install-key': key,
  'use-key': key,
  'remove-key': key,
}

export const COMMANDS_WITHOUT_BODY = ['members', 'leave', 'stats', 'list-keys'] as const

/** The commands whose response has a body, even after an error (serf-rpc §5). */
export const RESPONSES_WITH_BODY: ReadonlySet<string> = new Set<RpcCommand>([
  'members',
  'members-filtered',
  'join',
  'stats',
  'get-coordinate',
  'list-keys',
  'install-key',
  'use-key',
  'remove-key',
])

type Bodies = {
  readonly [C in keyof typeof REQUEST_BODIES]: wire.TypeOf<(typeof REQUEST_BODIES)[C]>
} & {
  readonly [C in (typeof COMMANDS_WITHOUT_BODY)[number]]: unknown
}
export type RpcCommand = keyof Bodies
export type RequestBody<C extends RpcCommand> = Bodies[C]

/** Encodes the body of a request. Returns no bytes if requests of this command have no body. */
export function encodeRequestBody<C extends RpcCommand>(command: C, body: RequestBody<C>): Uint8Array {
  const types = REQUEST_BODIES as Partial<Record<RpcCommand, WireType<unknown>>>
  const type = types[command]
  return type === undefined ? new Uint8Array(0) : encodeRecord(type.encode(body))
}

/**
 * A request for `RpcDispatcher`. It excludes `handshake` and `auth`, which `RpcSession` handles itself.
 */
export type RpcRequest<C extends RpcCommand = Exclude<RpcCommand, 'handshake' | 'auth'>> = {
  [K in C]: { readonly seq: Seq; readonly command: K } & Bodies[K]
}[C]

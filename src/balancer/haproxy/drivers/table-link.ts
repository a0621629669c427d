/**
 * Connects this HAProxy to another load balancer's HAProxy, so that they share their stick tables. They
 * use version 2.1 of HAProxy's peers protocol (`doc/peers.txt` in HAProxy's source). Each agent
 * performs the handshake with its local HAProxy, using a link name from `file/peers.ts`. After the
 * handshake the protocol is symmetric, so the agents only have to relay messages.
 */
import { connect, type Socket } from 'node:net'
import type { Duplex } from 'node:stream'
import type { Clock, Timer } from '../../../base/tools/index.ts'
import { linkPeerName, PEERS } from '../file/peers.ts'

export interface TableLink {
  /**
   * Resolves once the other HAProxy has sent all its entries. Never resolves if the link closes before
   * that.
   */
  readonly learned: Promise<void>
  /**
   * Resolves once the link and both of its connections are closed. This happens, for example, whenever
   * either HAProxy reloads.
   */
  readonly ended: Promise<void>
  close(): void
}

const HANDSHAKE_OK = '200\n'
/**
 * Every message starts with a class and a type. These constants are the control class, followed by
 * three of its message types.
 */
const CONTROL = 0
const RESYNC_REQUEST = 0
const RESYNC_FINISHED = 1
const RESYNC_PARTIAL = 2
/** Messages with this type or a higher one have a length and a body. */
const TYPE_WITH_BODY = 128
/**
 * The size limit for a message. A legitimate message has to fit into HAProxy's buffer, which is 16 KiB
 * by default.
 */
const MESSAGE_BYTES_MAX = 2 ** 20
/**
 * How long a new link waits before it requests a full resync. The delay lets both sides send their
 * latest changes first, which the resync would otherwise overwrite with older entries.
 *
 * Every link needs a full resync, because a reload makes HAProxy forget which entries it hasn't sent
 * yet. HAProxy itself only requests a resync in the first seconds after it starts.
 */
const RESYNC_AFTER_MS = 100
/**
 * The agent closes a link if the other side sends nothing for this long. A working HAProxy sends a
 * heartbeat after 3 s of silence. The agent has to check this itself, because HAProxy doesn't notice
 * missing heartbeats while it has entries to send.
 */
const SILENCE_MS_MAX = 4_000
/**
 * The delay between two reads from HAProxy, which sends a table update for every request. The delay
 * ensures that the agent wakes up at most 200 times per second.
 */
const BATCH_PAUSE_MS = 5
const BATCH_BYTES_MAX = 2 ** 18

/**
 * Links the local HAProxy's stick tables to those of another load balancer. The agents on both sides
 * call this function.
 * @param remote a stream to the other agent, which is closed when the link ends
 */
export function linkStickTables(
  remote: Duplex,
  { socketPath, number }: { readonly socketPath: string; readonly number: number },
  clock: Clock,
): TableLink {
  const learned = Promise.withResolvers<void>()
  const ended = Promise.withResolvers<void>()
  let resync: Timer | undefined
  let greeting = ''
  let hasReceivedData = false
  const begin = () => {
    relayMessages(remote, local, type => {
      if (type === RESYNC_REQUEST) resync?.cancel()
      if (type === RESYNC_FINISHED || type === RESYNC_PARTIAL) learned.resolve()
    })
    remote.on('data', () => (hasReceivedData = true))
    resync = clock.after(RESYNC_AFTER_MS, () => local.write(Uint8Array.of(CONTROL, RESYNC_REQUEST)))
  }
  const local = connectWithBatchedReads(socketPath, clock, (bytes, done) => {
    const missing = HANDSHAKE_OK.length - greeting.length
    greeting += bytes.toString('latin1', 0, missing)
    if (!HANDSHAKE_OK.startsWith(greeting)) return close()
    if (missing > 0 && greeting === HANDSHAKE_OK) begin()
    remote.write(bytes.subarray(missing), done)
  })
  const checkSilence = () => {
    if (!hasReceivedData) return close()
    hasReceivedData = false
    silence = clock.after(SILENCE_MS_MAX, checkSilence)
  }
  let silence = clock.after(SILENCE_MS_MAX, checkSilence)
  const close = () => {
    resync?.cancel()
    silence.cancel()
    local.destroy()
    remote.destroy()
    ended.resolve()
  }
  for (const stream of [local, remote]) stream.on('error', close).on('end', close).on('close', close)
  local.write(`HAProxyS 2.1\n${PEERS}\n${linkPeerName(number)} 0 1\n`)
  return { learned: learned.promise, ended: ended.promise, close }
}

/**
 * Connects to a Unix socket, and reads from it in batches. The next read happens `BATCH_PAUSE_MS` after
 * `onBytes` calls `done`. Pausing an ordinary stream wouldn't work, because the stream would keep
 * reading into its buffer.
 */
function connectWithBatchedReads(
  path: string,
  clock: Clock,
  onBytes: (bytes: Buffer, done: () => void) => void,
): Socket {
  const buffer = Buffer.alloc(BATCH_BYTES_MAX)
  const callback = (length: number) => {
    onBytes(buffer.subarray(0, length), () => clock.after(BATCH_PAUSE_MS, () => socket.resume()))
    return false
  }
  const socket = connect({ path, onread: { buffer, callback } })
  return socket
}

/**
 * Relays peers protocol messages from one stream to another. Only complete messages are written, so
 * that the agent can insert a message of its own between them.
 */
function relayMessages(from: Duplex, to: Duplex, onControl: (type: number | undefined) => void): void {
  let rest: Buffer = Buffer.alloc(0)
  to.on('drain', () => from.resume())
  from.on('data', (chunk: Buffer) => {
    const bytes = rest.length === 0 ? chunk : Buffer.concat([rest, chunk])
    let start = 0
    for (let end = findMessageEnd(bytes, 0); end <= bytes.length; end = findMessageEnd(bytes, start)) {
      if (bytes[start] === CONTROL) onControl(bytes[start + 1])
      start = end
    }
    rest = bytes.subarray(start)
    if (rest.length > MESSAGE_BYTES_MAX) from.destroy()
    else if (!to.write(bytes.subarray(0, start))) from.pause()
  })
}

/**
 * Returns the position after the message that begins at `start`. If the message is incomplete, the
 * result is greater than `bytes.length`.
 */
function findMessageEnd(bytes: Uint8Array, start: number): number {
  if ((bytes[start + 1] ?? 0) < TYPE_WITH_BODY) return start + 2
  // The length is a variable-length integer in HAProxy's encoding. Another byte follows if the first
  // byte is at least 240, or if a later byte is at least 128.
  let position = start + 2
  let length = bytes[position++] ?? Number.POSITIVE_INFINITY
  for (let factor = 16, hasMore = length >= 240; hasMore; factor *= 128) {
    const byte = bytes[position++]
    if (byte === undefined) return Number.POSITIVE_INFINITY
    length += byte * factor
    hasMore = byte >= 128
  }
  return position + length
}

/**
 * Connects this HAProxy to the HAProxy of another balancer, so that they share their stick tables. They
 * speak HAProxy's peers protocol 2.1 (`doc/peers.txt` in its source). Each agent does the handshake with
 * its own HAProxy, under the name of a link from `file/peers.ts`. After the handshake, the protocol is
 * the same in both directions. So the agents only relay the messages.
 */
import { connect, type Socket } from 'node:net'
import type { Duplex } from 'node:stream'
import { type Clock, deferred, type Timer } from '../../../base/tools/index.ts'
import { linkName, PEERS } from '../file/peers.ts'

export interface TableLink {
  /** Resolves when the other HAProxy has sent all its entries. Stays pending if the link ends before. */
  readonly learned: Promise<void>
  /** Resolves when the link has ended, as at each reload of either HAProxy. Both connections are closed then. */
  readonly ended: Promise<void>
  close(): void
}

const GREETED = '200\n'
/** A message begins with its class and its type. These are types of the class `CONTROL`. */
const [CONTROL, RESYNC_REQUEST, RESYNC_FINISHED, RESYNC_PARTIAL] = [0, 0, 1, 2]
/** The lowest type of a message that has a length and a body. */
const TYPE_WITH_BODY = 128
/** The size limit of a message. A real one must fit into HAProxy's buffer, which has 16 KiB by default. */
const MESSAGE_BYTES_MAX = 2 ** 20
/**
 * A new link waits this long before it requests a full resync. So both sides can first send their latest
 * changes. Otherwise the resync would overwrite these changes with older entries.
 *
 * Each link needs a full resync, because at a reload HAProxy forgets which entries it has not sent yet.
 * HAProxy itself requests a resync only in its first seconds.
 */
const RESYNC_AFTER_MS = 100
/**
 * The agent closes a link if the other side sends nothing for this long. A live HAProxy sends a
 * heartbeat after 3 s of silence. The agent must do this check, because HAProxy does not notice missing
 * heartbeats while it has entries to send.
 */
const SILENCE_MS_MAX = 4_000
/**
 * The pause between two reads from HAProxy, which sends a table entry for each request. With this pause,
 * the agent wakes at most 200 times a second.
 */
const BATCH_PAUSE_MS = 5
const BATCH_BYTES_MAX = 2 ** 18

/**
 * Links the stick tables of the local HAProxy to those of another balancer. The agents on both sides
 * call this function.
 * @param remote a stream to the other agent. It is closed when the link ends
 */
export function linkTables(
  remote: Duplex,
  { socketPath, number }: { readonly socketPath: string; readonly number: number },
  clock: Clock,
): TableLink {
  const [learned, ended] = [deferred<void>(), deferred<void>()]
  let resync: Timer | undefined
  let greeting = ''
  let isHeard = false
  const begin = () => {
    passMessages(remote, local, type => {
      if (type === RESYNC_REQUEST) resync?.cancel()
      if (type === RESYNC_FINISHED || type === RESYNC_PARTIAL) learned.resolve()
    })
    remote.on('data', () => (isHeard = true))
    resync = clock.after(RESYNC_AFTER_MS, () => local.write(Uint8Array.of(CONTROL, RESYNC_REQUEST)))
  }
  const local = connectInBatches(socketPath, clock, (bytes, done) => {
    const missing = GREETED.length - greeting.length
    greeting += bytes.toString('latin1', 0, missing)
    if (!GREETED.startsWith(greeting)) return close()
    if (missing > 0 && greeting === GREETED) begin()
    remote.write(bytes.subarray(missing), done)
  })
  const checkSilence = () => {
    if (!isHeard) return close()
    isHeard = false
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
  local.write(`HAProxyS 2.1\n${PEERS}\n${linkName(number)} 0 1\n`)
  return { learned: learned.promise, ended: ended.promise, close }
}

/**
 * Connects to a unix socket, and reads from it in batches. The next read follows `BATCH_PAUSE_MS` after
 * `onBytes` has called `done`. Pausing an ordinary stream is not enough, because it would go on reading.
 */
function connectInBatches(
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
 * Relays the messages of the peers protocol. Writes only whole messages, so that the agent can insert
 * its own message between them.
 */
function passMessages(from: Duplex, to: Duplex, onControl: (type: number | undefined) => void): void {
  let rest: Buffer = Buffer.alloc(0)
  to.on('drain', () => from.resume())
  from.on('data', (chunk: Buffer) => {
    const bytes = rest.length === 0 ? chunk : Buffer.concat([rest, chunk])
    let start = 0
    for (let end = messageEnd(bytes, 0); end <= bytes.length; end = messageEnd(bytes, start)) {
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
function messageEnd(bytes: Uint8Array, start: number): number {
  if ((bytes[start + 1] ?? 0) < TYPE_WITH_BODY) return start + 2
  // HAProxy's numbers: a first byte from 240 on, and each later one from 128 on, says that another follows.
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

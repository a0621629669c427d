import { assert, ipToBytes, type Random, seededRandom } from '../../../src/base/tools/index.ts'
import { CodecError } from '../../../src/base/codec/index.ts'
import {
  decodeMessage,
  encodeMessage,
  Keyring,
  decryptAndUnpackPacket,
  PACKET_BYTES_MAX,
  PacketRefusedError,
  PROFILES,
  sealPacket,
  sealStream,
  StreamReader,
  Swim,
} from '../../../src/gossip/memberlist/index.ts'
import { recorded } from '../corpus.ts'
import { type Sample, type Target, target } from '../target.ts'

interface Recorded {
  readonly name: string
  readonly transport: 'udp' | 'tcp'
  readonly direction: string
  readonly hex: string
  readonly key?: string
  readonly label?: string
  readonly decoded: { readonly plaintext_hex?: string; readonly decompressed_hex?: string }
}

interface Framed extends Sample {
  readonly keyring: Keyring | undefined
  /**
   * True if the bytes have no framing. Such a sample is usually framed after it is mutated, so that the
   * frame is valid and the decoder reaches the contents.
   */
  readonly isInner: boolean
}

type Framing = 'plain' | 'encrypted'

const KEY = Buffer.alloc(32, 7)

function framingOf({ key }: Recorded): Framing {
  return key === undefined ? 'plain' : 'encrypted'
}

/**
 * Returns the recordings that use `framing`, plus the unframed contents of all recordings, which get
 * that framing after they are mutated.
 */
function samplesOf(transport: 'udp' | 'tcp', framing: Framing): Framed[] {
  return recorded<Recorded[]>('memberlist')
    .filter(vector => vector.transport === transport && vector.label === undefined)
    .flatMap(vector => {
      const { name, key } = vector
      const keyring = key === undefined ? undefined : new Keyring([Buffer.from(key, 'base64')])
      const whole = { name, keyring, isInner: false, bytes: Buffer.from(vector.hex, 'hex') }
      const inner = [
        vector.decoded.plaintext_hex,
        vector.decoded.decompressed_hex,
        key === undefined ? vector.hex : undefined,
      ]
      const under = inner
        .filter(hex => hex !== undefined)
        .map((hex, nth) => ({
          name: `${name}/${nth}`,
          bytes: Buffer.from(hex, 'hex'),
          keyring: framing === 'plain' ? undefined : new Keyring([KEY]),
          isInner: true,
        }))
      return framingOf(vector) === framing ? [whole, ...under] : under
    })
}

/**
 * Returns whether `read` accepted its input. Any error from `then` is a failure, because `then` only
 * handles data that we encode ourselves.
 */
function isRead<T>(read: () => T, then?: (found: T) => void): boolean {
  let found: T
  try {
    found = read()
  } catch (thrown) {
    if (thrown instanceof CodecError || thrown instanceof PacketRefusedError) return false
    throw thrown
  }
  then?.(found)
  return true
}

function packetsOf({ isInner, keyring }: Framed, bytes: Uint8Array, random: Random): Uint8Array[] {
  if (!isInner || bytes.length === 0 || random.below(4) === 0) return [bytes]
  const twice = random.below(8) === 0 ? [bytes, bytes.subarray(random.below(bytes.length))] : [bytes]
  const parts = twice.filter(part => part.length > 0 && part.length < 0x1_0000)
  return sealPacket(parts, {
    crc: random.below(4) === 0,
    compress: random.below(2) === 0,
    keyring,
    random,
  })
}

function packets(framing: Framing): Target {
  return target<Framed>({
    name: `packets-${framing}`,
    family: 'binary',
    corpus: samplesOf('udp', framing),
    share: 12,
    casesInTest: 5000,
    stateCases: 1,
    start: () => (sample, bytes, random) => {
      const keyring = random.below(64) === 0 ? new Keyring([random.bytes(16)]) : sample.keyring
      const packets = packetsOf(sample, bytes, random)
      return isRead(
        () =>
          packets.flatMap(packet => {
            const parts = decryptAndUnpackPacket(packet, { keyring })
            return parts.map(part => decodeMessage(part))
          }),
        messages => {
          // An alive message without protocol versions can be decoded, but is never forwarded.
          for (const message of messages)
            if (message.type !== 'alive' || message.vsn !== undefined)
              decodeMessage(encodeMessage(message))
        },
      )
    },
  })
}

function streams(framing: Framing): Target {
  return target<Framed>({
    name: `streams-${framing}`,
    family: 'binary',
    corpus: samplesOf('tcp', framing),
    share: 8,
    casesInTest: 1750,
    stateCases: 1,
    start: () => (sample, changed, random) => {
      const { keyring } = sample
      const isFramed = sample.isInner && changed.length > 0 && random.below(4) !== 0
      const sealing = { compress: random.below(2) === 0, keyring, random }
      const bytes = isFramed ? sealStream(changed, sealing) : changed
      const reader = new StreamReader({ keyring })
      let isWhole = false
      const accepted = isRead(() => {
        for (const chunk of chunksOf(bytes, random)) isWhole ||= reader.push(chunk) !== undefined
      })
      return accepted && isWhole
    },
  })
}

/**
 * Splits the bytes into up to four chunks, or occasionally into single bytes, as a slow or malicious
 * peer would send them.
 */
export function* chunksOf(bytes: Uint8Array, random: Random): Generator<Uint8Array> {
  const chunkBytes =
    random.below(64) === 0 ? 1 : Math.max(1, Math.ceil(bytes.length / (1 + random.below(4))))
  for (let at = 0; at < bytes.length; at += chunkBytes) yield bytes.subarray(at, at + chunkBytes)
}

const MEMBERS_MAX = 64

/**
 * Feeds the inputs to a member that keeps its state between them: the member list, suspicions, relayed
 * pings and queues.
 */
const swim = target<Framed>({
  name: 'swim',
  family: 'binary',
  corpus: samplesOf('udp', 'plain'),
  share: 6,
  casesInTest: 10_000,
  stateCases: 2000,
  start: () => {
    const random = seededRandom(1)
    const addr = ipToBytes('10.0.0.1') ?? new Uint8Array(4)
    const own = {
      name: 'us',
      addr,
      port: 7946,
      meta: new Uint8Array(0),
      vsn: [1, 5, 2, 2, 5, 5] as const,
    }
    const config = { ...PROFILES.lan, ...own, packetOverheadBytes: 0, membersMax: MEMBERS_MAX }
    const host = {
      ackPayload: () => undefined,
      broadcasts: () => [],
      queued: () => 0,
      localState: () => new Uint8Array(0),
    }
    const core = new Swim(config, { random, delegate: host, wallMs: () => 0 }, 0)
    let nowMs = 0
    return (_, bytes) => {
      let parts: Uint8Array[] = []
      const accepted = isRead(() => (parts = decryptAndUnpackPacket(bytes, {})))
      nowMs += 7
      const effects = core.receive(accepted ? parts : [bytes], { ip: '10.0.0.9', port: 7946 }, nowMs)
      effects.push(...core.tick(nowMs))
      for (const effect of effects) if (effect.kind === 'send') assertSendable(effect.parts)
      const memberCount = [...core.members()].length
      assert(memberCount <= MEMBERS_MAX, `${memberCount} members`)
      return accepted
    }
  },
})

/** Checks that others can read what we send, and that it fits into a packet with its framing. */
function assertSendable(parts: readonly Uint8Array[]): void {
  for (const part of parts) decodeMessage(part)
  const bytes = parts.reduce((sum, part) => sum + part.length + 2, 0)
  assert(parts.length === 1 || bytes <= PACKET_BYTES_MAX, `a packet of ${bytes} bytes`)
}

export const memberlistTargets: readonly Target[] = [
  ...(['plain', 'encrypted'] as const).flatMap(framing => [packets(framing), streams(framing)]),
  swim,
]

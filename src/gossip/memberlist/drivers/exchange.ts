import { connect } from 'node:net'
import { type Address, type Clock, formatAddress, messageOf } from '../../../base/tools/index.ts'
import { encodeStreamMessage, type PushPullNode, type StreamMessage } from '../wire/messages.ts'
import { PacketRefusedError, type SealOptions } from '../wire/packet.ts'
import { sealStream, StreamReader } from '../wire/stream.ts'
import { ExchangeError } from './errors.ts'

export interface StreamConfig extends SealOptions {
  readonly clock: Clock
}

export function encodeStream(message: StreamMessage, options: SealOptions): Uint8Array {
  return sealStream(encodeStreamMessage(message), options)
}

/**
 * Sends a message over a new TCP connection and waits for the response.
 * @param timeoutMs limit for the whole exchange
 * @throws ExchangeError if there is no valid response in time; CodecError if the message is too
 * large
 */
export async function exchangeOverTcp(
  to: Address,
  message: StreamMessage,
  timeoutMs: number,
  config: StreamConfig,
  signal: AbortSignal,
): Promise<StreamMessage> {
  const request = encodeStream(message, config)
  return new Promise((resolve, reject) => {
    const socket = connect({ host: to.ip, port: to.port, noDelay: true })
    const reader = new StreamReader({ keyring: config.keyring })
    const cleanUp = () => {
      timer.cancel()
      signal.removeEventListener('abort', onAbort)
      socket.destroy()
    }
    const fail = (reason: string, cause?: unknown) => {
      cleanUp()
      reject(new ExchangeError(`${formatAddress(to)}: ${reason}`, { cause }))
    }
    const onAbort = () => fail('stopped')
    const timer = config.clock.after(timeoutMs, () =>
      fail(`no response within ${Math.round(timeoutMs)} ms`),
    )
    signal.addEventListener('abort', onAbort, { once: true })
    socket.on('error', failure => fail(failure.message, failure))
    socket.on('close', () => fail('closed without a response'))
    socket.on('connect', () => void socket.write(request))
    socket.on('data', (chunk: Buffer) => {
      try {
        const response = reader.push(chunk)
        if (response === undefined) return
        cleanUp()
        resolve(response)
      } catch (thrown) {
        fail(messageOf(thrown), thrown)
      }
    })
    if (signal.aborted) onAbort()
  })
}

/**
 * The timeout for `askForMembers`. It is long enough to survive one lost SYN (1 s), and short enough
 * for a person to wait for.
 */
const MEMBER_LIST_TIMEOUT_MS = 3_000

/**
 * Asks a member for its list of all members, without joining the cluster.
 * @returns undefined if the two nodes have different encryption keys, or if only one of them has a key
 * @throws ExchangeError if there is no response
 */
export async function askForMembers(
  peer: Address,
  config: Omit<StreamConfig, 'compress'>,
): Promise<readonly PushPullNode[] | undefined> {
  const request = { type: 'pushPull', join: false, nodes: [], userState: new Uint8Array(0) } as const
  const { signal } = new AbortController() // never aborted
  try {
    const response = await exchangeOverTcp(
      peer,
      request,
      MEMBER_LIST_TIMEOUT_MS,
      { ...config, compress: true },
      signal,
    )
    return response.type === 'pushPull' ? response.nodes : undefined
  } catch (thrown) {
    if (thrown instanceof ExchangeError && thrown.cause instanceof PacketRefusedError) return undefined
    throw thrown
  }
}

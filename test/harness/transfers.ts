/** Runs long downloads, uploads and WebSocket connections, and verifies their content. */
import { once, setMaxListeners } from 'node:events'
import { type ClientRequest, type IncomingMessage, request } from 'node:http'
import { buffer } from 'node:stream/consumers'
import { WebSocket } from 'ws'
import { messageOf, sleep, systemClock, systemRandom } from '../../src/base/tools/index.ts'
import { BLOCK_BYTES, BLOCK_MS, blockOf, contentOf, sendSlowly } from './blocks.mjs'
import { withDeadline } from '../../src/sandbox/deadline.ts'

export const TRANSFER_KINDS = ['download', 'upload', 'websocket'] as const
export type TransferKind = (typeof TRANSFER_KINDS)[number]

/** Each transfer is planned to take a random time between half of this value and the full value. */
export const TRANSFER_MS_MAX = 4000
/** The number of concurrent transfers of each kind. */
const LANES = 4

/** A transfer that has finished or failed. The times come from `systemClock`. */
export interface Transfer {
  readonly id: string
  readonly kind: TransferKind
  readonly startedAtMs: number
  readonly endedAtMs: number
  /** Why the transfer failed, or undefined if all bytes arrived intact. */
  readonly error: string | undefined
}

/**
 * Keeps several transfers of each kind open to a site that runs `transfer-app.mjs`. Whenever a transfer
 * ends, a new one starts.
 */
export class Transfers implements AsyncDisposable {
  readonly ended: Transfer[] = []
  readonly #site: string
  readonly #timeoutMs: number
  readonly #lanes: Promise<void>[]
  readonly #aborted = new AbortController()
  #isStopping = false
  #count = 0

  /** @param timeoutMs How much longer than planned a transfer may take before it counts as failed. */
  constructor(site: string, timeoutMs: number) {
    this.#site = site
    this.#timeoutMs = timeoutMs
    setMaxListeners(0, this.#aborted.signal)
    this.#lanes = TRANSFER_KINDS.flatMap(kind =>
      Array.from({ length: LANES }, () => this.#repeat(kind)),
    )
  }

  /**
   * Opens a WebSocket that stays open until it breaks, and resolves after the first echo. The WebSocket
   * isn't listed in `ended`.
   * @returns `broken`, which resolves with the time of the last echo once the WebSocket breaks.
   */
  async openEndless(): Promise<{ readonly broken: Promise<number> }> {
    const echoed = Promise.withResolvers<void>()
    let lastEchoAtMs = Number.NaN
    const onEcho = () => {
      lastEchoAtMs = systemClock.nowMs()
      echoed.resolve()
    }
    const url = new URL('ws', this.#site)
    const talk = echo(url, 'endless', Number.POSITIVE_INFINITY, this.#aborted.signal, onEcho)
    await Promise.race([echoed.promise, talk])
    return { broken: talk.catch(() => {}).then(() => lastEchoAtMs) }
  }

  /** Stops starting new transfers, and waits for the open ones to finish. */
  async stop(): Promise<readonly Transfer[]> {
    this.#isStopping = true
    await Promise.all(this.#lanes)
    return this.ended
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#aborted.abort()
    await this.stop()
  }

  async #repeat(kind: TransferKind): Promise<void> {
    const { signal } = this.#aborted
    while (!this.#isStopping) {
      const id = `${kind}-${++this.#count}`
      const blocks = Math.ceil(((1 + systemRandom.float()) * TRANSFER_MS_MAX) / 2 / BLOCK_MS)
      const url = new URL(`${kind}?id=${id}&blocks=${blocks}`, this.#site)
      const startedAtMs = systemClock.nowMs()
      const error = await withDeadline(
        systemClock,
        blocks * BLOCK_MS + this.#timeoutMs,
        signal,
        ended =>
          PERFORM[kind](url, id, blocks, ended).then(
            () => undefined,
            (failure: unknown) => (ended.aborted ? 'it did not end in time' : messageOf(failure)),
          ),
      )
      if (signal.aborted) return
      this.ended.push({ id, kind, startedAtMs, endedAtMs: systemClock.nowMs(), error })
      // Pause after a failure, to avoid flooding a site that refuses connections.
      if (error !== undefined) await sleep(systemClock, BLOCK_MS)
    }
  }
}

const PERFORM = { download, upload, websocket: echo }

async function download(url: URL, id: string, blocks: number, signal: AbortSignal): Promise<void> {
  const outgoing = request(url, { agent: false, signal }).end()
  const body = await bodyOf(outgoing)
  if (!body.equals(contentOf(id, blocks))) throw new Error('the content is wrong')
}

async function upload(url: URL, id: string, blocks: number, signal: AbortSignal): Promise<void> {
  const headers = { 'content-length': blocks * BLOCK_BYTES }
  const outgoing = request(url, { method: 'POST', headers, agent: false, signal })
  outgoing.flushHeaders()
  await bodyOf(outgoing).finally(
    sendSlowly(
      id,
      blocks,
      block => outgoing.write(block),
      () => outgoing.end(),
    ),
  )
}

/** @throws unless the status is 200 and the body is complete */
async function bodyOf(outgoing: ClientRequest): Promise<Buffer> {
  // An error after the headers have arrived also makes the response fail, so it can be ignored here.
  outgoing.on('error', () => {})
  const [response] = (await once(outgoing, 'response')) as [IncomingMessage]
  const body = await buffer(response)
  if (response.statusCode !== 200) throw new Error(`status ${response.statusCode}`)
  return body
}

async function echo(
  url: URL,
  id: string,
  blocks: number,
  signal: AbortSignal,
  onEcho = () => {},
): Promise<void> {
  const socket = new WebSocket(url, { perMessageDeflate: false }).on('error', () => {})
  let stopSending = () => {}
  let index = 0
  try {
    await once(socket, 'open', { signal })
    stopSending = sendSlowly(id, blocks, block => socket.send(block))
    socket.on('message', (block: Buffer) => {
      if (!block.equals(blockOf(id, index))) return socket.terminate()
      onEcho()
      if (++index === blocks) socket.close()
    })
    await once(socket, 'close', { signal })
    if (index < blocks) throw new Error(`closed after ${index} right echoes of ${blocks}`)
  } finally {
    stopSending()
    socket.terminate()
  }
}

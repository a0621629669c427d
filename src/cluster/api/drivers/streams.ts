import type { ServerResponse } from 'node:http'
import { hideSecretsInJson } from '../../../base/tools/index.ts'
import type { RawResponse, SubscribeToStream } from '../endpoints.ts'
import type { ApiRoute } from '../route.ts'
import { sendApiResponse, sendError } from './send.ts'

type Events = SubscribeToStream<{ readonly event: string; readonly data: unknown }>

const STREAMS_MAX = 32
const TOO_MANY = `${STREAMS_MAX} dashboards are already open, which is the maximum; close one of them`
/**
 * A client is disconnected if the data waiting to be sent to it exceeds this limit plus the size of the
 * stream's largest event. That allowance is needed because a single event can exceed the limit: a
 * `report` for 5,000 servers is over 1 MB.
 */
const UNSENT_BYTES_MAX = 1024 * 1024
/** How long the streams may take to send their last events when the agent shuts down. */
const END_MS_MAX = 500
/**
 * After this many seconds without an event, the stream sends a comment as a keep-alive. Without it, the
 * dashboard would give up after 3 s of silence, for example while a frozen HAProxy delays the events.
 */
const QUIET_SECONDS_MAX = 2
const HEADERS = {
  'content-type': 'text/event-stream',
  'cache-control': 'no-store, no-transform',
  'x-accel-buffering': 'no',
}

/** Sends server-sent events, and keeps track of the open event streams. */
export class Streams implements AsyncDisposable {
  readonly #open = new Set<ServerResponse>()
  /**
   * True once shutdown has begun, or once the `bye` event has told the clients that the agent is
   * stopping. New streams are then refused, because a stream that passes through HAProxy would keep
   * HAProxy from stopping.
   */
  #isEnding = false

  /**
   * Sends a response. For a route that streams events, the response stays open.
   * @param isAllowed is called before each event and once a second. If it returns false, the stream is
   *   closed.
   */
  send(response: ServerResponse, result: RawResponse, route: ApiRoute, isAllowed = () => true): void {
    if (route.format !== 'events' || result.status !== 200)
      return sendApiResponse(response, result, route)
    if (this.#isEnding) return sendError(response, 503, 'the agent is shutting down')
    if (this.#open.size >= STREAMS_MAX) return sendError(response, 429, TOO_MANY)
    // Refuse a pipelined request, which waits behind another request on the same connection. Node
    // wouldn't emit `close` for its response if the client disconnected, so the stream would never be
    // cleaned up.
    if (response.socket === null)
      return sendError(
        response,
        400,
        'an event stream cannot be requested while another request is pending on the same connection',
      )
    // The client may have disconnected while the handler was running.
    if (!response.destroyed) this.#streamEvents(result.body as Events, response, isAllowed)
  }

  /** Ends all streams, and waits until their last events are sent. */
  async [Symbol.asyncDispose](): Promise<void> {
    this.#isEnding = true
    const open = [...this.#open]
    const closed = open.map(response => new Promise(resolve => response.end().once('close', resolve)))
    const timer = setTimeout(() => {
      for (const response of open) response.destroy()
    }, END_MS_MAX)
    await Promise.all(closed)
    clearTimeout(timer)
  }

  #streamEvents(watch: Events, response: ServerResponse, isAllowed: () => boolean): void {
    this.#open.add(response)
    response.writeHead(200, HEADERS).flushHeaders()
    let quietSeconds = 0
    let largest = 0
    const write = (text: string) => {
      largest = Math.max(largest, text.length)
      if (response.writableLength > UNSENT_BYTES_MAX + largest || !isAllowed()) response.destroy()
      else if (text !== '' && !response.writableEnded) {
        response.write(text)
        quietSeconds = 0
      }
    }
    const timer = setInterval(() => write(++quietSeconds < QUIET_SECONDS_MAX ? '' : ':\n\n'), 1000)
    const unwatch = watch(({ event, data }) => {
      write(`event: ${event}\ndata: ${hideSecretsInJson(JSON.stringify(data))}\n\n`)
      if (event !== 'bye') return
      this.#isEnding = true
      response.end()
    })
    response.once('close', () => {
      clearInterval(timer)
      unwatch()
      this.#open.delete(response)
    })
  }
}

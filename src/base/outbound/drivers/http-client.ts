/**
 * An HTTP client for registries and log servers. It supports TLS and multiple addresses per server, and
 * enforces a timeout on every wait and a size limit on every response.
 */
import { type IncomingHttpHeaders, type IncomingMessage, request as plainRequest } from 'node:http'
import type { Socket } from 'node:net'
import type * as z from 'zod'
import { type Clock, formatAge, messageOf, quoteLine } from '../../tools/index.ts'
import {
  type Connection,
  type RemoteAddress,
  describeNetworkError,
  toTlsOptions,
} from './connection.ts'
import { findUntrustedPeerReason } from './local-port.ts'

/**
 * The default size limit of a response. For comparison, Consul's response for 5,000 instances is about
 * 10 MiB.
 */
const RESPONSE_BYTES_MAX = 32 * 2 ** 20
/**
 * The maximum number of items in one array or object. A limit is needed because validating a million
 * items would block the agent for many seconds. It can't be much lower, because Swarm's task list also
 * includes the tasks that have exited.
 */
const ITEMS_MAX = 50_000
/**
 * The maximum total number of items in all arrays of a response. Schema validation uses over 1 kB of
 * memory for each invalid item.
 */
const ALL_ITEMS_MAX = 250_000
/**
 * The maximum number of `{` and `[` characters in a response. It is checked before parsing, because
 * `JSON.parse` takes 9 s and 1 GB of memory for 32 MiB of `{}`.
 */
const BRACKETS_MAX = 1_000_000
const ERROR_BYTES_MAX = 16 * 2 ** 10
/**
 * Only secrets of at least this length are redacted, because a shorter secret could match ordinary
 * words in a response.
 */
const SECRET_LENGTH_MIN = 6
const HIDDEN = '***'
/**
 * The size of the read buffer. `watch` yields the buffered events as one batch, and its caller pauses
 * after each batch. With Node's default of 16 kB, only one large event would fit in the buffer, so the
 * caller would pause after every event.
 */
const READ_AHEAD_BYTES = 4 * 2 ** 20
const RESPONSE_MS_MAX = 10_000
/** The connect timeout. If packets are dropped, the next address is tried after this time. */
const CONNECT_MS_MAX = 3_000
/**
 * The idle time before TCP keepalive probes begin. With this value, a dead connection is detected after
 * about 15 s during a long poll.
 */
const KEEP_ALIVE_MS = 5_000

export interface HttpRequest {
  /** Default: `GET`. */
  readonly method?: string
  /** The URL path, with a leading slash. The caller must URL-encode any names that it inserts. */
  readonly path: string
  readonly query?: Readonly<Record<string, string | number | readonly string[] | undefined>>
  /** The request body. A `Buffer` is sent unchanged, and any other value as JSON. */
  readonly body?: unknown
  /** Additional headers, with names in lower case. */
  readonly headers?: Readonly<Record<string, string>>
  /** The time limit for the whole response, even if it is a stream. Default: 10 s. */
  readonly timeoutMs?: number
  /** The size limit of the response. Only `requestJson` uses it. Default: 32 MiB. */
  readonly responseBytesMax?: number
  /**
   * If true, the request's token or password is redacted from successful responses too, not only from
   * errors. Set this if text from the response is shown to users.
   */
  readonly hidesSecrets?: boolean
  /** A password that `body` contains. It is redacted from errors, just like the secrets in headers. */
  readonly password?: string
  readonly signal: AbortSignal
}

export interface HttpResponse<T> {
  readonly value: T
  readonly text: string
  readonly status: number
  readonly headers: IncomingHttpHeaders
}

/**
 * Thrown when the server responds with a status of 300 or higher. Redirects are not followed, so that
 * the token is never sent to another server.
 */
export class StatusError extends Error {
  readonly status: number
  readonly headers: IncomingHttpHeaders
  /** The first bytes of the body. The field is private, because the body can contain a secret. */
  readonly #body: string
  readonly #secrets: readonly string[]

  constructor(endpoint: string, response: IncomingMessage, body: string, secrets: readonly string[]) {
    const status = response.statusCode ?? 0
    const words = quoteLine(parseErrorMessage(withoutSecrets(body, secrets)))
    super(`${endpoint} answered ${status}${words === undefined ? '' : `: ${words}`}`)
    this.status = status
    this.headers = response.headers
    this.#body = body
    this.#secrets = secrets
  }

  /**
   * Searches the response body for a pattern. The body is searched before its secrets are redacted,
   * because a short token could also occur inside a name, and replacing it with `***` would corrupt
   * that name.
   * @returns the pattern's first capture group, or the whole match if it has none. Returns `***` if
   *   that value is a secret, and undefined if nothing matches
   */
  findInBody(pattern: RegExp): string | undefined {
    const [match, found = match] = pattern.exec(this.#body) ?? []
    return found !== undefined && this.#secrets.includes(found) ? HIDDEN : found
  }
}

/**
 * An HTTP client for one registry or log server. After a network error, an invalid response, or a
 * status of 500 or higher, it switches to the server's next address. Its error messages are worded so
 * that they can be embedded in a message for the operator.
 */
export class HttpClient {
  readonly #clock: Clock
  readonly #connect: () => Promise<Connection>
  #addressIndex = 0

  /**
   * @param connect called for every request, so that a new token or certificate takes effect
   *   immediately
   */
  constructor(clock: Clock, connect: () => Promise<Connection>) {
    this.#clock = clock
    this.#connect = connect
  }

  /**
   * Sends a request, and validates the JSON response with `schema`. An empty body is parsed as
   * `undefined`.
   * @throws StatusError for a status of 300 or higher, and an Error for a network failure or an invalid
   *   response
   */
  async requestJson<T>(request: HttpRequest, schema: z.ZodType<T>): Promise<HttpResponse<T>> {
    using exchange = await this.#sendWithFailover(request)
    try {
      const { response, endpoint, connection } = exchange
      const { responseBytesMax = RESPONSE_BYTES_MAX, hidesSecrets = false } = request
      const read = await readUpTo(response, responseBytesMax)
      if (!read.isWhole) throw createTooLongError(endpoint, responseBytesMax)
      const text = hidesSecrets ? withoutSecrets(read.text, listSecrets(connection)) : read.text
      return {
        value: parseJsonResponse(text, schema, endpoint),
        text,
        status: response.statusCode ?? 0,
        headers: response.headers,
      }
    } catch (failure) {
      throw exchange.failed(failure)
    }
  }

  /**
   * Works like `requestJson`, but for a streamed response with one JSON document per line. Documents that
   * arrive together are yielded as one batch.
   */
  async *watch<T>(request: HttpRequest, schema: z.ZodType<T>): AsyncGenerator<T[]> {
    using exchange = await this.#sendWithFailover(request)
    try {
      const { response, endpoint } = exchange
      const parseAll = (lines: string[]) =>
        lines.filter(line => line.trim() !== '').map(line => parseJsonResponse(line, schema, endpoint))
      let rest = ''
      for await (const chunk of response.setEncoding('utf8') as AsyncIterable<string>) {
        const lines = chunk.split('\n')
        lines[0] = rest + lines[0]
        rest = lines.pop() ?? ''
        if (rest.length > RESPONSE_BYTES_MAX) throw createTooLongError(endpoint)
        if (lines.length > 0) yield parseAll(lines)
      }
      if (rest.trim() !== '') yield parseAll([rest])
    } catch (failure) {
      throw exchange.failed(failure)
    }
  }

  /**
   * Switches to the server's next address. Call this if a response has a success status, but its body
   * reports an error.
   */
  useNextAddress(): void {
    this.#addressIndex++
  }

  /**
   * Sends the request. If connecting to an address fails, immediately tries the next address, which is
   * safe because nothing has been sent yet.
   */
  async #sendWithFailover(request: HttpRequest) {
    const connection = await this.#connect()
    for (let left = connection.endpoints.length; ; left--) {
      try {
        return await this.#sendToCurrentAddress(connection, request)
      } catch (failure) {
        if (left <= 1 || !(failure instanceof NotConnectedError)) throw failure
      }
    }
  }

  async #sendToCurrentAddress(connection: Connection, request: HttpRequest) {
    const { signal, timeoutMs = RESPONSE_MS_MAX } = request
    signal.throwIfAborted()
    const turn = this.#addressIndex
    const target = connection.endpoints[turn % connection.endpoints.length] as RemoteAddress
    const endpoint = target.name
    const { sent, content } = await createRequest(target, connection, request)
    let isConnected = false
    let timedOutAfterMs: number | undefined
    const giveUpAfter = (ms: number) =>
      this.#clock.after(ms, () => {
        timedOutAfterMs = ms
        sent.destroy()
      })
    const connecting = giveUpAfter(CONNECT_MS_MAX)
    const answering = giveUpAfter(timeoutMs)
    const abort = () => void sent.destroy()
    const close = () => {
      connecting.cancel()
      answering.cancel()
      signal.removeEventListener('abort', abort)
      sent.destroy()
    }
    const failed = (failure: unknown): unknown => {
      if (signal.aborted) return signal.reason
      if (failure instanceof StatusError && failure.status < 500) return failure
      if (this.#addressIndex === turn) this.#addressIndex++
      if ([StatusError, InvalidResponseError, NotConnectedError].some(Kind => failure instanceof Kind))
        return failure
      const problem =
        timedOutAfterMs === undefined
          ? describeNetworkError(failure)
          : `did not answer within ${formatAge(timedOutAfterMs)}`
      const Kind = isConnected ? Error : NotConnectedError
      return new Kind(`${endpoint} ${problem}`, { cause: failure })
    }
    signal.addEventListener('abort', abort)
    if (signal.aborted) abort()
    const onConnect = async (socket: Socket) => {
      connecting.cancel()
      socket.setKeepAlive(true, KEEP_ALIVE_MS)
      const { secret, tls } = connection
      const isPeerVerified =
        'socketPath' in target.socket || (target.usesTls && tls.skipsVerify !== true)
      const problem =
        secret === undefined || isPeerVerified
          ? undefined
          : await findUntrustedPeerReason(socket, secret)
      if (problem !== undefined) throw new NotConnectedError(`${endpoint} ${problem}`)
      isConnected = true
      sent.end(content)
    }
    sent.once('socket', socket =>
      socket.once(
        'connect',
        () => void onConnect(socket).catch((failure: Error) => sent.destroy(failure)),
      ),
    )
    try {
      const response = await new Promise<IncomingMessage>((resolve, reject) => {
        sent.on('error', reject).once('response', resolve)
        // After a 101 response, Node closes the request without emitting `response` or `error`.
        sent.once('close', () => reject(Object.assign(new Error('closed'), { code: 'ECONNRESET' })))
      })
      response.on('error', () => undefined) // the code that reads the response also gets the error
      const { statusCode = 0 } = response
      if (statusCode >= 300) {
        const { text } = await readUpTo(response, ERROR_BYTES_MAX)
        throw new StatusError(endpoint, response, text, listSecrets(connection, request.password))
      }
      return { response, endpoint, connection, failed, [Symbol.dispose]: close }
    } catch (failure) {
      close()
      throw failed(failure)
    }
  }
}

class NotConnectedError extends Error {}
class InvalidResponseError extends Error {}

/** Creates the request and starts connecting. Nothing is sent until the caller calls `sent.end`. */
async function createRequest(endpoint: RemoteAddress, connection: Connection, request: HttpRequest) {
  const { method = 'GET', path, query = {}, body } = request
  const parameters = new URLSearchParams(
    Object.entries(query).flatMap(([key, values]) =>
      [values ?? []].flat().map((value): [string, string] => [key, String(value)]),
    ),
  ).toString()
  const content = body === undefined || Buffer.isBuffer(body) ? body : JSON.stringify(body)
  const options = {
    ...endpoint.socket,
    method,
    path: `${endpoint.prefix}${path}${parameters === '' ? '' : '?'}${parameters}`,
    headers: {
      ...(content !== undefined && { 'content-type': 'application/json' }),
      ...connection.headers,
      ...request.headers,
    },
    agent: false,
    highWaterMark: READ_AHEAD_BYTES,
  }
  if (!endpoint.usesTls) return { sent: plainRequest(options), content }
  const https = await import('node:https')
  try {
    return { sent: https.request({ ...options, ...toTlsOptions(connection) }), content }
  } catch (failure) {
    throw new Error(`the TLS files cannot be used: ${messageOf(failure)}`, { cause: failure })
  }
}

async function readUpTo(response: IncomingMessage, bytesMax: number) {
  const chunks: Buffer[] = []
  let bytes = 0
  for await (const chunk of response as AsyncIterable<Buffer>) {
    bytes += chunk.length
    if (bytes > bytesMax) return { text: chunks[0]?.toString() ?? '', isWhole: false }
    chunks.push(chunk)
  }
  return { text: Buffer.concat(chunks).toString(), isWhole: true }
}

function createTooLongError(endpoint: string, bytesMax = RESPONSE_BYTES_MAX): Error {
  return new InvalidResponseError(`${endpoint} returned more than ${bytesMax / 2 ** 20} MiB`)
}

function parseJsonResponse<T>(text: string, schema: z.ZodType<T>, endpoint: string): T {
  if (hasTooManyBrackets(text))
    throw new InvalidResponseError(`${endpoint} returned more than ${BRACKETS_MAX} items`)
  let json: unknown
  try {
    json = text.trim() === '' ? undefined : JSON.parse(text)
  } catch {
    throw new InvalidResponseError(
      `${endpoint} returned a response that is not JSON: ${quoteLine(text.slice(0, 200))}`,
    )
  }
  const limit = findExceededItemLimit(json)
  if (limit !== undefined)
    throw new InvalidResponseError(`${endpoint} returned more than ${limit} items`)
  const parsed = schema.safeParse(json)
  if (parsed.success) return parsed.data
  const place = quoteLine(parsed.error.issues[0]?.path.join('.'))
  throw new InvalidResponseError(
    `${endpoint} returned JSON in an unexpected format${place ? `, at ${place}` : ''}`,
  )
}

function hasTooManyBrackets(text: string): boolean {
  const bracket = /[[{]/g
  for (let count = 0; count <= BRACKETS_MAX; count++) if (!bracket.test(text)) return false
  return true
}

/**
 * Checks the number of items at every depth of a parsed JSON value. Returns the limit that is exceeded,
 * or undefined if none is.
 */
function findExceededItemLimit(json: unknown): number | undefined {
  let allItems = 0
  for (const open = [json]; open.length > 0;) {
    const value = open.pop()
    if (typeof value !== 'object' || value === null) continue
    const items: unknown[] = Array.isArray(value) ? value : Object.values(value)
    if (items.length > ITEMS_MAX) return ITEMS_MAX
    if (Array.isArray(value)) allItems += items.length
    if (allItems > ALL_ITEMS_MAX) return ALL_ITEMS_MAX
    for (const item of items) open.push(item)
  }
  return undefined
}

/**
 * Extracts the error message from a response body. Kubernetes, Docker, etcd and Elasticsearch all wrap
 * the message in JSON.
 */
function parseErrorMessage(body: string): string {
  try {
    const { message, error } = JSON.parse(body) as { message?: unknown; error?: { reason?: unknown } }
    return [message, error, error?.reason].find(words => typeof words === 'string') ?? body
  } catch {
    return body
  }
}

/**
 * Replaces the secrets in a string with `***`. Some servers echo a rejected token or password in their
 * response, and `muster status` shows that response to other users.
 */
function withoutSecrets(text: string, secrets: readonly string[]): string {
  return secrets.reduce((rest, secret) => rest.replaceAll(secret, HIDDEN), text)
}

/**
 * Lists a request's secrets, both as they are and in their JSON-escaped form. They are sorted longest
 * first, because redacting a shorter secret that is part of a longer one would leave the rest of the
 * longer one visible.
 */
function listSecrets({ headers }: Connection, password = ''): string[] {
  const secrets = Object.values(headers).flatMap(value => {
    const [, scheme, secret = value] = /^(Basic|Bearer|ApiKey) (.*)/.exec(value) ?? []
    if (scheme === undefined || scheme === 'Bearer') return [secret]
    return [
      secret,
      Buffer.from(secret, 'base64')
        .toString()
        .replace(/^[^:]*:/, ''),
    ]
  })
  return [...secrets, password]
    .filter(secret => secret.length >= SECRET_LENGTH_MIN)
    .flatMap(secret => [secret, JSON.stringify(secret).slice(1, -1)])
    .sort((a, b) => b.length - a.length)
}

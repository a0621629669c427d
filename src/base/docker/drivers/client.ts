import { type IncomingMessage, request } from 'node:http'
import { pipeline, Readable } from 'node:stream'
import * as z from 'zod'
import { hasCode, JobQueue, messageOf } from '../../tools/index.ts'
import { DockerError, DockerUnreachableError } from '../errors.ts'

/**
 * The API version of Docker 20.10. Newer versions of Docker either accept it, or report a higher
 * minimum version, which is then used instead.
 */
const API_VERSION = '1.41'
/**
 * The default timeout of a request. It is long, because a container can take seconds to start on a slow
 * disk.
 */
const RESPONSE_MS_MAX = 60_000
/**
 * The timeout of the first request, which asks for the API version. It is short so that a hung Docker
 * daemon is detected quickly.
 */
const VERSION_MS_MAX = 5_000
const RESPONSE_BYTES_MAX = 16 * 2 ** 20
/**
 * The maximum length of an error message that isn't JSON. A proxy in front of Docker may respond with
 * an entire web page.
 */
const MESSAGE_LENGTH_MAX = 1_000

const Version = z.object({
  MinAPIVersion: z
    .string()
    .regex(/^\d+\.\d+$/)
    .optional(),
})

type Query = Readonly<Record<string, string | number | undefined>>

interface RequestOptions {
  readonly query?: Query
  /** The request body. It is sent as JSON, unless it is a stream. */
  readonly body?: unknown
  readonly headers?: Readonly<Record<string, string>>
  readonly signal?: AbortSignal | undefined
  /**
   * How long to wait without receiving any data from Docker. Use 0 to disable the timeout for requests
   * that are expected to block.
   */
  readonly timeoutMs?: number
}

/**
 * A client for Docker's HTTP API. Each request uses its own connection, so that no request has to wait
 * for another.
 */
export class DockerClient {
  /**
   * Limits how many containers start at the same time. If 200 containers start at once, Docker takes
   * more than a minute to respond to each request.
   */
  readonly starts = new JobQueue(4)
  /** Ensures that networks are created one at a time. */
  readonly networkChanges = new JobQueue()
  readonly #socketPath: string
  #version: Promise<string> | undefined

  constructor(socketPath: string) {
    this.#socketPath = socketPath
  }

  /**
   * Sends a request, and parses the JSON response with `schema`.
   * @param path the path without the API version, for example `/containers/json`
   * @throws DockerError, DockerUnreachableError
   */
  async requestJson<T>(
    method: string,
    path: string,
    schema: z.ZodType<T>,
    options: RequestOptions = {},
  ): Promise<T> {
    return this.#parse(await this.#read(await this.stream(method, path, options)), schema, path)
  }

  /**
   * Sends a request, waits for it to complete, and discards the response body.
   * @throws DockerError, DockerUnreachableError
   */
  async execute(method: string, path: string, options: RequestOptions = {}): Promise<void> {
    await this.#read(await this.stream(method, path, options))
  }

  /**
   * Sends a request, and yields each line of the response as a parsed JSON object. Docker uses this
   * format for events and for the progress of a pull.
   * @throws DockerError, DockerUnreachableError
   */
  async *streamJsonLines<T>(
    method: string,
    path: string,
    schema: z.ZodType<T>,
    options: RequestOptions = {},
  ): AsyncGenerator<T> {
    const response = await this.stream(method, path, options)
    let rest = ''
    try {
      for await (const chunk of response.setEncoding('utf8') as AsyncIterable<string>) {
        const lines = (rest + chunk).split('\n')
        rest = lines.pop() ?? ''
        if (rest.length > RESPONSE_BYTES_MAX) throw new Error('a line of its response is too long')
        for (const line of lines) if (line.trim() !== '') yield this.#parse(line, schema, path)
      }
    } catch (failure) {
      throw this.#toUnreachableError(failure)
    }
  }

  /**
   * Sends a request, and returns the response as a stream for the caller to read.
   * @throws DockerError, DockerUnreachableError
   */
  async stream(method: string, path: string, options: RequestOptions = {}): Promise<IncomingMessage> {
    // Docker can be replaced under a running agent, and then accept other API versions. It checks the
    // version before it does anything else, so a refused request is safe to repeat. A streamed body can
    // only be sent once, so in that case ask for the version first.
    if (!(options.body instanceof Readable))
      try {
        return await this.#sendWithVersion(method, path, options)
      } catch (failure) {
        if (!isVersionRefused(failure)) throw failure
      }
    this.#version = undefined
    return await this.#sendWithVersion(method, path, options)
  }

  async #sendWithVersion(
    method: string,
    path: string,
    options: RequestOptions,
  ): Promise<IncomingMessage> {
    this.#version ??= this.#chooseApiVersion()
    const version = await this.#version.catch((failure: unknown) => {
      this.#version = undefined // the next request tries again
      throw failure
    })
    return await this.#send(method, `/v${version}${path}`, options)
  }

  async #chooseApiVersion(): Promise<string> {
    const text = await this.#read(await this.#send('GET', '/version', { timeoutMs: VERSION_MS_MAX }))
    const { MinAPIVersion: oldest = API_VERSION } = this.#parse(text, Version, '/version')
    return Number(oldest.split('.')[1]) > Number(API_VERSION.split('.')[1]) ? oldest : API_VERSION
  }

  #send(
    method: string,
    path: string,
    { query = {}, body, headers = {}, signal, timeoutMs = RESPONSE_MS_MAX }: RequestOptions,
  ): Promise<IncomingMessage> {
    const queryEntries = Object.entries(query).flatMap(([key, value]) =>
      value === undefined ? [] : [[key, String(value)] as [string, string]],
    )
    const parameters = new URLSearchParams(queryEntries).toString()
    const content = body === undefined || body instanceof Readable ? undefined : JSON.stringify(body)
    return new Promise((resolve, reject) => {
      const sent = request({
        socketPath: this.#socketPath,
        method,
        path: parameters === '' ? path : `${path}?${parameters}`,
        headers: { ...(content !== undefined && { 'content-type': 'application/json' }), ...headers },
        agent: false,
        timeout: timeoutMs,
        ...(signal !== undefined && { signal }),
      })
      sent.on('timeout', () => sent.destroy(new Error('it does not answer')))
      sent.on('error', failure => reject(this.#toUnreachableError(failure)))
      sent.on('response', response => {
        response.on('error', () => undefined) // the code that reads the response also gets the error
        const { statusCode = 0 } = response
        if (statusCode < 400) return resolve(response)
        this.#read(response).then(
          text => reject(new DockerError(statusCode, parseErrorMessage(text))),
          reject,
        )
      })
      if (body instanceof Readable) pipeline(body, sent, () => undefined)
      else sent.end(content)
    })
  }

  async #read(response: IncomingMessage): Promise<string> {
    const chunks: Buffer[] = []
    let bytes = 0
    try {
      for await (const chunk of response as AsyncIterable<Buffer>) {
        chunks.push(chunk)
        bytes += chunk.length
        if (bytes > RESPONSE_BYTES_MAX) throw new Error('its response is too long')
      }
    } catch (failure) {
      throw this.#toUnreachableError(failure)
    }
    return Buffer.concat(chunks).toString()
  }

  #parse<T>(text: string, schema: z.ZodType<T>, path: string): T {
    try {
      return schema.parse(JSON.parse(text))
    } catch (cause) {
      const problem = `its response to ${path} does not match the Docker API. Check Docker and the setting docker.socket`
      throw this.#toUnreachableError(new Error(problem, { cause }))
    }
  }

  #toUnreachableError(cause: unknown): DockerUnreachableError {
    if (cause instanceof DockerUnreachableError) return cause
    const path = this.#socketPath
    if (hasCode(cause, 'ENOENT') || hasCode(cause, 'ECONNREFUSED'))
      return new DockerUnreachableError(`cannot connect to Docker at ${path}. Is Docker running?`, {
        cause,
      })
    if (hasCode(cause, 'EACCES'))
      return new DockerUnreachableError(
        `this user is not allowed to use ${path}. Add the user to the docker group, or run the agent as root`,
        { cause },
      )
    return new DockerUnreachableError(`the request to Docker at ${path} failed: ${messageOf(cause)}`, {
      cause,
    })
  }
}

function isVersionRefused(failure: unknown): boolean {
  return (
    failure instanceof DockerError &&
    failure.status === 400 &&
    /client version \S+ is too (old|new)/.test(failure.message)
  )
}

function parseErrorMessage(text: string): string {
  try {
    return String((JSON.parse(text) as { message?: unknown }).message ?? text)
  } catch {
    return text.trim().slice(0, MESSAGE_LENGTH_MAX) || 'Docker gave no reason'
  }
}

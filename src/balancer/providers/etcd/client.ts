/**
 * A client for the JSON gateway of etcd 3.4 or newer. The gateway sends numbers as strings, and omits
 * fields that have their default value.
 */
import * as z from 'zod'
import { type Clock, quoteLine } from '../../../base/tools/index.ts'
import { HttpClient, StatusError } from '../../../base/outbound/index.ts'
import { ENTRIES_MAX } from '../entries.ts'
import type { RegistryAccess } from '../provider.ts'
import { buildEtcdConnection, readEtcdCredentials } from './connection.ts'

/**
 * The time after which a watch is closed and the keys are listed again. A watch without events looks
 * the same as a dead connection, so listing the keys again verifies that etcd is still reachable.
 */
const WATCH_MS = 15_000

const int64 = z.string().regex(/^-?\d{1,19}$/)
const bytes = z.string().transform(text => Buffer.from(text, 'base64'))
const Pair = z.object({ key: bytes, value: bytes.prefault(''), lease: int64.optional() })
const Response = z.object({ header: z.object({ revision: int64 }) })
const Range = Response.extend({ kvs: z.array(Pair).default([]) })
const Change = z.object({ type: z.enum(['PUT', 'DELETE']).default('PUT'), kv: Pair })
const WatchLine = z.union([
  z.object({ error: z.object({ message: z.string() }) }),
  z.object({
    result: z.object({
      canceled: z.boolean().optional(),
      cancel_reason: z.string().optional(),
      compact_revision: int64.optional(),
      events: z.array(Change).default([]),
    }),
  }),
])

/**
 * Appends a slash to a prefix that ends in a letter or digit. Otherwise `/services/web` would also match
 * `/services/web2`.
 */
export function toKeyPrefix(written: string): string {
  return /[\p{L}\p{N}]$/u.test(written) ? `${written}/` : written
}

/**
 * A client for etcd. Every error that it throws has a message meant for the operator. Calls must not
 * overlap.
 */
export class EtcdClient {
  readonly #clock: Clock
  readonly #access: RegistryAccess
  readonly #permission: string
  readonly #http: HttpClient
  /** The header with the login token. Undefined before the login, and empty if etcd needs no token. */
  #headers: Readonly<Record<string, string>> | undefined

  /**
   * @param permission the etcd permission that the calls need, for use in error messages, such as
   *   `read on the prefix /services/web/`
   */
  constructor(access: RegistryAccess & { readonly clock: Clock }, permission: string) {
    this.#clock = access.clock
    this.#access = access
    this.#permission = permission
    this.#http = new HttpClient(access.clock, () => buildEtcdConnection(access))
  }

  /**
   * Returns the keys that have the prefix, with their values. Returns at most `ENTRIES_MAX + 1` keys.
   */
  async list(prefix: string, signal: AbortSignal) {
    const body = { ...toKeyRange(prefix), limit: ENTRIES_MAX + 1 }
    const { header, kvs } = await this.#call('kv/range', body, Range, signal)
    return { revision: BigInt(header.revision), pairs: kvs }
  }

  /**
   * Yields the changes that were made after `revision`, which comes from `list`. The generator finishes
   * when the caller should list the keys again.
   */
  async *watch(prefix: string, revision: bigint, signal: AbortSignal) {
    signal.throwIfAborted()
    const round = new AbortController()
    const end = () => round.abort()
    const timer = this.#clock.after(WATCH_MS, end)
    signal.addEventListener('abort', end)
    const request = {
      method: 'POST',
      path: '/v3/watch',
      body: { create_request: { ...toKeyRange(prefix), start_revision: String(revision + 1n) } },
      headers: this.#headers ?? {},
      timeoutMs: 2 * WATCH_MS,
      signal: round.signal,
    }
    try {
      for await (const lines of this.#http.watch(request, WatchLine)) {
        const results = lines.map(line => this.#unwrapWatchResult(line))
        if (results.some(({ compact_revision }) => compact_revision !== undefined)) return
        const changes = results.flatMap(({ events }) => events)
        if (changes.length > 0) yield changes
      }
    } catch (failure) {
      if (!round.signal.aborted) throw this.#addAdvice(failure)
    } finally {
      timer.cancel()
      signal.removeEventListener('abort', end)
    }
  }

  async put(key: string, value: string, lease: string, signal: AbortSignal): Promise<void> {
    await this.#call('kv/put', { key: base64(key), value: base64(value), lease }, Response, signal)
  }

  async delete(key: string, signal: AbortSignal): Promise<void> {
    await this.#call('kv/deleterange', { key: base64(key) }, Response, signal)
  }

  /** Creates a lease and returns its ID. */
  async grantLease(ttlMs: number, signal: AbortSignal): Promise<string> {
    const body = { TTL: Math.ceil(ttlMs / 1000) }
    return (await this.#call('lease/grant', body, z.object({ ID: int64 }), signal)).ID
  }

  /**
   * Renews a lease.
   * @returns false if the lease has expired, or if etcd has lost it
   */
  async renewLease(lease: string, signal: AbortSignal): Promise<boolean> {
    const Renewed = z.object({ result: z.object({ TTL: int64.optional() }) })
    const { result } = await this.#call('lease/keepalive', { ID: lease }, Renewed, signal)
    return Number(result.TTL) > 0
  }

  /**
   * Calls etcd, and logs in again if the token is refused. A token expires after a few minutes, when
   * etcd restarts, and whenever roles change.
   */
  async #call<T>(path: string, body: object, schema: z.ZodType<T>, signal: AbortSignal): Promise<T> {
    const isNewLogin = this.#headers === undefined
    try {
      this.#headers ??= await this.#logIn(signal)
      const request = { method: 'POST', path: `/v3/${path}`, body, headers: this.#headers, signal }
      return (await this.#http.requestJson(request, schema)).value
    } catch (failure) {
      const isRefused =
        failure instanceof StatusError &&
        (failure.status < 500 || failure.findInBody(/\bauth/) !== undefined)
      if (isRefused) this.#headers = undefined
      if (isRefused && !isNewLogin) return await this.#call(path, body, schema, signal)
      throw this.#addAdvice(failure)
    }
  }

  async #logIn(signal: AbortSignal): Promise<Record<string, string>> {
    const login = await readEtcdCredentials(this.#access)
    if (login === undefined) return {}
    const { user: name, password } = login
    const body = { name, password }
    const request = { method: 'POST', path: '/v3/auth/authenticate', body, password, signal }
    try {
      const { value } = await this.#http.requestJson(
        request,
        z.object({ token: z.string().regex(/^[!-~]+$/) }),
      )
      return { authorization: value.token }
    } catch (failure) {
      // Continue without a token, as etcdctl does, so that clients can be given their passwords before
      // someone runs `auth enable`.
      if (failure instanceof StatusError && failure.findInBody(/authentication is not enabled/))
        return {}
      throw failure
    }
  }

  /**
   * Returns the result from one line of a watch's stream, and throws if the line says that etcd
   * canceled the watch. That line is the only sign of the cancellation, because the HTTP status is
   * still 200 and the stream stays open.
   */
  #unwrapWatchResult(line: z.output<typeof WatchLine>) {
    if ('result' in line && (!line.result.canceled || line.result.compact_revision)) return line.result
    this.#http.useNextAddress()
    const reason = 'error' in line ? line.error.message : line.result.cancel_reason
    throw new Error(`etcd cancelled the watch: ${quoteLine(reason) ?? 'no reason given'}`)
  }

  #addAdvice(failure: unknown): unknown {
    if (!(failure instanceof StatusError)) return failure
    const advice = this.#findAdvice(failure)
    return advice === undefined
      ? failure
      : new Error(`${failure.message} (${advice})`, { cause: failure })
  }

  #findAdvice(failure: StatusError): string | undefined {
    const { status } = failure
    if (failure.findInBody(/CommonName/))
      return 'use a client certificate without a CN, and set providers.etcd.user'
    if (failure.findInBody(/user name is empty|authentication failed/))
      return 'see providers.etcd.user and password_file'
    if (status === 403) return `the user needs the permission ${this.#permission}`
    if (status === 404 && !failure.findInBody(/etcdserver/))
      return 'Muster needs etcd 3.4 or newer, with enable-grpc-gateway turned on'
    return undefined
  }
}

/**
 * Returns the key range that covers this prefix. The range ends at the prefix with its last byte
 * increased by 1. That cannot overflow, because UTF-8 has no byte 255.
 */
function toKeyRange(prefix: string) {
  const end = Buffer.from(prefix)
  end.writeUInt8(end.readUInt8(end.length - 1) + 1, end.length - 1)
  return { key: base64(prefix), range_end: end.toString('base64') }
}

function base64(text: string): string {
  return Buffer.from(text).toString('base64')
}

/** One order at the authority (RFC 8555, section 7.4). Loaded only when an order is due. */
import { Agent } from 'node:https'
import acme, { type Authorization, type Order } from 'acme-client'
import { backoffMs, type Clock, messageOf, readRegularFile, sleep } from '../../../base/tools/index.ts'
import type { AcmeAccount } from '../account.ts'
import { type Certificate, lifetimeMs, pemOf, readCertificate } from '../certificate.ts'
import type { PauseScope } from '../limits.ts'
import { OrderError } from '../problem.ts'
import type { AcmeSettings } from '../schema.ts'
import type { OrderAttempt } from '../shared-state.ts'

export interface OrderRequest {
  readonly host: string
  readonly settings: AcmeSettings
  readonly account: AcmeAccount
  /**
   * The ACME account that was derived from an earlier balancer key. Its authorizations for `host` are
   * deactivated, so that the old key cannot get more certificates.
   */
  readonly formerAccount?: AcmeAccount | undefined
  /** The certificate that is to be replaced. */
  readonly replaces: Certificate | undefined
  /** The order of an earlier attempt. It is continued if that is possible. */
  readonly earlier: OrderAttempt['order']
  /** Is called with a new order as soon as the authority has created it. */
  readonly onOrder: (order: NonNullable<OrderAttempt['order']>) => Promise<void>
}

export interface OrderDeps {
  readonly clock: Clock
  /** Runs `acme.dns_hook`. Never rejects. @returns the problem, if the command fails */
  readonly runCommand: (command: string, signal: AbortSignal) => Promise<string | undefined>
}

const RESPONSE_MS_MAX = 30_000
const RESPONSE_BYTES_MAX = 2 ** 20
/** The maximum wait for the authority to check a challenge, or to sign. */
const STATUS_MS_MAX = 120_000
/**
 * The limit of HTTP requests for one order. An order needs about 20 requests, and 60 more for each wait
 * that lasts the full `STATUS_MS_MAX`.
 */
const REQUESTS_MAX = 250
/** The pause after a rate limit, if the authority names none. */
const RATE_LIMIT_PAUSE_MS = 3_600_000
/** A renewal may be early by this fraction of the certificate's lifetime, because no clock is exact. */
const CLOCK_TOLERANCE_SHARE = 1 / 20
/**
 * The limit of authorizations that `withdrawAuthorizations` deactivates. An account seldom has more than
 * one valid authorization for a name.
 */
const AUTHORIZATIONS_MAX = 5
const POLL_BACKOFF = { minMs: 250, maxMs: 5_000 }

/**
 * Gets a certificate. Only one order can run in a process, because `acme-client` has one HTTP client.
 * @throws OrderError, or an error of `acme-client` for a response that it does not expect
 */
export async function orderCertificate(
  request: OrderRequest,
  deps: OrderDeps,
  signal: AbortSignal,
): Promise<Certificate> {
  const { directory: directoryUrl, ca } = request.settings
  const authorityMs = limitHttp(ca === undefined ? undefined : await readCa(ca), deps.clock, signal)
  const clientOf = ({ key }: AcmeAccount) => new acme.Client({ directoryUrl, accountKey: key })
  const { host, account, formerAccount } = request
  if (formerAccount) await unlessRefused(withdrawAuthorizations(clientOf(formerAccount), host))
  return await new Ordering(clientOf(account), request, { ...deps, authorityMs }, signal).run()
}

/**
 * Deactivates the account's valid authorizations for `host` (RFC 8555, section 7.5.2). Otherwise the
 * account could get certificates for weeks without a new challenge. Creates an order to find each
 * authorization, because nothing else shows which one the authority would use. The account itself stays
 * active, because an operator may go back to its key.
 */
async function withdrawAuthorizations(client: acme.Client, host: string): Promise<void> {
  await client.createAccount({ onlyReturnExisting: true })
  for (let tries = 0; tries < AUTHORIZATIONS_MAX; tries++) {
    const order = await client.createOrder({ identifiers: [{ type: 'dns', value: host }] })
    const [authorization] = await client.getAuthorizations(order)
    if (authorization?.status !== 'valid') return
    await client.deactivateAuthorization(authorization)
  }
}

class Ordering {
  readonly #client: acme.Client
  readonly #request: OrderRequest
  readonly #deps: OrderDeps & { readonly authorityMs: () => number }
  readonly #signal: AbortSignal

  constructor(
    client: acme.Client,
    request: OrderRequest,
    deps: OrderDeps & { readonly authorityMs: () => number },
    signal: AbortSignal,
  ) {
    this.#client = client
    this.#request = request
    this.#deps = deps
    this.#signal = signal
  }

  async run(): Promise<Certificate> {
    const { host, settings } = this.#request
    await this.#logIn().catch((failure: unknown) => {
      if (failure instanceof OrderError) failure.scope = 'all' // the authority has not seen the name yet
      throw failure
    })
    this.#checkClock()
    const { order, key } = (await this.#earlierOrder()) ?? (await this.#newOrder())
    if (order.status === 'pending')
      for (const authorization of await this.#client.getAuthorizations(order))
        await this.#authorize(order, authorization)
    if ((await this.#waitWhileOrderIs(order, 'pending')).status === 'ready') {
      const [, csr] = await acme.crypto.createCsr({ altNames: [host] }, key)
      await this.#client.finalizeOrder(order, csr)
    }
    const chain = await this.#client.getCertificate(await this.#waitWhileOrderIs(order, 'processing'))
    const certificate = readCertificate(host, pemOf(settings.directory, String(chain), key))
    if (certificate !== undefined && certificate.renewAtMs > this.#deps.authorityMs())
      return certificate
    throw new OrderError(
      'acme-bad-response',
      'the issued certificate is unreadable, is already due for renewal, or is for a different domain',
    )
  }

  async #logIn(): Promise<void> {
    const { email } = this.#request.settings
    const contact = email === undefined ? {} : { contact: [`mailto:${email}`] }
    // For an account that exists, `acme-client` would send the agreement as an update. Pebble refuses that.
    const account = await unlessRefused(
      this.#client.createAccount({ onlyReturnExisting: true, ...contact }),
    )
    if (account === undefined)
      await this.#client.createAccount({ termsOfServiceAgreed: true, ...contact })
  }

  /**
   * Throws if this host's clock is wrong: by the authority's clock, the renewal is not due yet. Without
   * this check, each new certificate would seem to be due for renewal at once.
   */
  #checkClock(): void {
    const { replaces, settings } = this.#request
    if (replaces?.authority !== settings.directory) return
    const nowMs = this.#deps.authorityMs()
    if (nowMs < replaces.renewAtMs - lifetimeMs(replaces) * CLOCK_TOLERANCE_SHARE)
      throw new OrderError('acme-clock', new Date(nowMs).toISOString())
  }

  async #earlierOrder(): Promise<{ order: Order; key: string } | undefined> {
    const { earlier } = this.#request
    if (earlier === undefined) return undefined
    // The authority may have forgotten the order, or a new key may have changed the account.
    const order = await unlessRefused(this.#client.getOrder({ url: earlier.url } as Order))
    return order === undefined || order.status === 'invalid' ? undefined : { order, key: earlier.key }
  }

  async #newOrder(): Promise<{ order: Order; key: string }> {
    const { host, onOrder } = this.#request
    const key = (await acme.crypto.createPrivateEcdsaKey()).toString()
    const order = await this.#client.createOrder({ identifiers: [{ type: 'dns', value: host }] })
    await onOrder({ url: order.url, key })
    return { order, key }
  }

  /** Proves that the host name belongs to this cluster. HAProxy answers HTTP-01 without the agent. */
  async #authorize(order: Order, { status, url, challenges }: Authorization): Promise<void> {
    if (status === 'valid') return
    const type = this.#request.host.startsWith('*.') ? 'dns-01' : 'http-01'
    const challenge = challenges.find(offered => offered.type === type)
    if (challenge === undefined)
      throw new OrderError('acme-refused', `it does not offer the ${type} challenge`)
    const response = await this.#client.getChallengeKeyAuthorization(challenge)
    try {
      if (type === 'dns-01') await this.#runHook('present', response)
      if (challenge.status === 'pending') await this.#client.completeChallenge(challenge)
      const read = async () =>
        (await this.#client.getAuthorizations({ ...order, authorizations: [url] }))[0]
      const checked = await this.#waitWhile('pending', read)
      if (checked.status === 'valid') return
      const error = checked.challenges.find(offered => offered.type === type)?.error
      const isBlocked = type === 'http-01' && typeOf(error) === 'urn:ietf:params:acme:error:connection'
      throw new OrderError(
        isBlocked ? 'acme-blocked' : 'acme-challenge',
        detailOf(error) ?? `the authorization is ${checked.status}`,
      )
    } finally {
      // A record that stays does no harm.
      if (type === 'dns-01') await this.#runHook('cleanup', response).catch(() => undefined)
    }
  }

  /**
   * Runs `acme.dns_hook` to add or remove the TXT record of a DNS-01 challenge. The arguments are the
   * same as for lego's provider `exec`, so scripts for lego and Traefik work.
   */
  async #runHook(action: 'present' | 'cleanup', value: string): Promise<void> {
    const { host, settings } = this.#request
    if (settings.dns_hook === undefined) throw new OrderError('acme-hook', 'it is not set')
    const command = `${settings.dns_hook} ${action} _acme-challenge.${host.slice(2)}. ${value}`
    const problem = await this.#deps.runCommand(command, this.#signal)
    if (problem !== undefined) throw new OrderError('acme-hook', problem)
  }

  async #waitWhileOrderIs(order: Order, status: 'pending' | 'processing'): Promise<Order> {
    const next = await this.#waitWhile(status, () => this.#client.getOrder(order))
    if (['ready', 'processing', 'valid'].includes(next.status)) return next
    throw new OrderError('acme-refused', detailOf(next.error) ?? `the order is ${next.status}`)
  }

  /** Polls a resource of the authority, such as an order, until its status differs from `status`. */
  async #waitWhile<T extends { status: string }>(
    status: string,
    read: () => Promise<T | undefined>,
  ): Promise<T> {
    const { clock } = this.#deps
    const untilMs = clock.nowMs() + STATUS_MS_MAX
    for (let pauses = 0; clock.nowMs() < untilMs; pauses++) {
      const resource = await read()
      if (typeof resource?.status !== 'string')
        throw new OrderError('acme-bad-response', 'it has no status')
      if (resource.status !== status) return resource
      await sleep(clock, backoffMs(POLL_BACKOFF, pauses), this.#signal)
    }
    throw new OrderError(
      'acme-unreachable',
      `the order is still ${status} after ${STATUS_MS_MAX / 1000} s`,
    )
  }
}

/**
 * Awaits a request to the authority, and returns undefined if the authority refuses it.
 * @throws all other errors, also a refusal because of a rate limit
 */
function unlessRefused<T>(asking: Promise<T>): Promise<T | undefined> {
  return asking.catch((failure: unknown) => {
    const isRefused = failure instanceof OrderError && failure.problem.code === 'acme-refused'
    if (isRefused && failure.retryAfterMs === undefined) return undefined
    throw failure
  })
}

function readCa(path: string): Promise<string> {
  return readRegularFile(path, RESPONSE_BYTES_MAX).catch((failure: unknown) => {
    throw new OrderError('acme-ca-file', messageOf(failure), { cause: failure })
  })
}

/**
 * Limits the time, size and number of the HTTP requests of `acme-client`, and turns their errors into an
 * `OrderError`.
 * @returns a function that returns the `Date` header of the authority's last response, in ms since 1970
 */
function limitHttp(ca: string | undefined, clock: Clock, signal: AbortSignal) {
  const { interceptors } = acme.axios
  // Removes the interceptors of the last order, and those of the library. These would retry requests, after
  // pauses of any length that nothing can end.
  interceptors.request.clear()
  interceptors.response.clear()
  const limits = {
    maxContentLength: RESPONSE_BYTES_MAX,
    maxRedirects: 0,
    httpsAgent: new Agent({ ca }),
  }
  let authorityMs = clock.wallMs()
  let requests = 0
  interceptors.request.use(config => {
    // If a response lacks the account's URL, the library would ask for ever.
    if (++requests > REQUESTS_MAX)
      throw new OrderError('acme-bad-response', 'the order is not making progress')
    // The option `timeout` does not end a response that comes byte by byte.
    const timeout = AbortSignal.timeout(RESPONSE_MS_MAX)
    return Object.assign(config, limits, {
      timeout: RESPONSE_MS_MAX,
      signal: AbortSignal.any([signal, timeout]),
    })
  })
  interceptors.response.use(
    response => {
      authorityMs = Date.parse(String(response.headers['date'])) || clock.wallMs()
      const { status, data, headers } = response
      const isBadNonce = typeOf(data) === 'urn:ietf:params:acme:error:badNonce'
      if (status < 300 || isBadNonce) return response // the library retries that request at once
      const code = status < 500 ? 'acme-refused' : 'acme-unreachable'
      const pauseMs =
        retryAfterMs(headers['retry-after'], authorityMs) ??
        (status === 429 ? RATE_LIMIT_PAUSE_MS : undefined)
      const detail = detailOf(data) ?? `status ${status}`
      const scope = status >= 500 ? 'all' : scopeOf(detail)
      throw new OrderError(code, detail, { retryAfterMs: pauseMs, scope })
    },
    (failure: Error & { code?: string }) => {
      if (failure instanceof OrderError) throw failure
      const isLate = failure.code === 'ERR_CANCELED' || failure.code === 'ECONNABORTED'
      const detail = isLate
        ? `no response within ${RESPONSE_MS_MAX / 1000} s`
        : failure.message || failure.code
      throw new OrderError('acme-unreachable', detail ?? '', { cause: failure })
    },
  )
  return () => authorityMs
}

/** Tells which limit is reached. Let's Encrypt names it only in a link to its documentation. */
function scopeOf(detail: string): PauseScope | undefined {
  if (detail.includes('#new-orders-per-account')) return 'orders'
  return detail.includes('#new-certificates-per-registered-domain') ? 'domain' : undefined
}

/** Reads the header `Retry-After`: seconds, or a date (RFC 9110, section 10.2.3). */
function retryAfterMs(header: unknown, nowMs: number): number | undefined {
  const text = String(header)
  const ms = /^\d{1,10}$/.test(text) ? Number(text) * 1000 : Date.parse(text) - nowMs
  return ms > 0 ? ms : undefined
}

function typeOf(problem: unknown): unknown {
  return (problem as { type?: unknown } | null | undefined)?.type
}

/** Reads the text of a problem document (RFC 7807). */
function detailOf(problem: unknown): string | undefined {
  const { detail } = (problem ?? {}) as { detail?: unknown }
  return typeof detail === 'string' ? detail : undefined
}

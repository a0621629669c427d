/**
 * Places one certificate order with the certificate authority (RFC 8555, section 7.4). This file is
 * only loaded when an order is due.
 */
import { Agent } from 'node:https'
import 'reflect-metadata' // acme-client uses @peculiar/x509, which fails to load without it
import acme, { type Authorization, type Order } from 'acme-client'
import * as z from 'zod'
import {
  backoffMs,
  type Clock,
  joinNames,
  messageOf,
  readTextFileAsync,
  sleep,
} from '../../../base/tools/index.ts'
import type { AcmeAccount } from '../acme-account.ts'
import { type Certificate, lifetimeMs, formatCertificatePem, readCertificate } from '../certificate.ts'
import type { PauseScope } from '../limits.ts'
import { OrderError } from '../problem.ts'
import { parseRetryAfterMs } from '../retry-after.ts'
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
  /**
   * The scheduled renewal time of `replaces`, in milliseconds since the Unix epoch. Undefined if the
   * order has another reason.
   */
  readonly dueAtMs: number | undefined
  /** The order from an earlier attempt, which is resumed if possible. */
  readonly earlier: OrderAttempt['order']
  /** Called as soon as the certificate authority has created a new order. */
  readonly onOrder: (order: NonNullable<OrderAttempt['order']>) => Promise<void>
}

export interface OrderDeps {
  readonly clock: Clock
  /**
   * Runs `acme.dns_hook`. Never rejects.
   * @returns A description of the problem if the command fails, or undefined if it succeeds.
   */
  readonly runCommand: (command: string, signal: AbortSignal) => Promise<string | undefined>
}

const RESPONSE_MS_MAX = 30_000
const RESPONSE_BYTES_MAX = 2 ** 20
/**
 * The longest time to wait for the certificate authority to validate a challenge or to issue the
 * certificate.
 */
const STATUS_MS_MAX = 120_000
/**
 * The maximum number of HTTP requests for one order. An order needs about 20 requests, and 60 more for
 * each wait that lasts the full `STATUS_MS_MAX`.
 */
const REQUESTS_MAX = 250
/**
 * How long to pause after hitting a rate limit, if the certificate authority doesn't specify a time.
 */
const RATE_LIMIT_PAUSE_MS = 3_600_000
/**
 * A renewal may start early by this fraction of the certificate's lifetime, according to the
 * certificate authority's clock. If it starts even earlier, this host's clock is assumed to be wrong.
 */
const CLOCK_TOLERANCE_SHARE = 1 / 20
/**
 * The maximum number of authorizations that `withdrawAuthorizations` deactivates. An account rarely has
 * more than one valid authorization for a domain.
 */
const AUTHORIZATIONS_MAX = 5
const POLL_BACKOFF = { minMs: 250, maxMs: 5_000 }
const CURVES = { p256: 'P-256', p384: 'P-384' } as const

/** The optional features that a certificate authority announces in its directory. */
const Features = z.object({
  renewalInfo: z.string().optional(),
  meta: z.object({ profiles: z.record(z.string(), z.unknown()).optional() }).optional(),
})

/**
 * Orders a certificate from the certificate authority. A process can only run one order at a time,
 * because `acme-client` uses a single global HTTP client.
 * @throws OrderError, or an `acme-client` error for an unexpected response.
 */
export async function orderCertificate(
  request: OrderRequest,
  deps: OrderDeps,
  signal: AbortSignal,
): Promise<Certificate> {
  const { directory: directoryUrl, ca } = request.settings
  const authorityMs = configureHttpClient(
    ca === undefined ? undefined : await readCa(ca),
    deps.clock,
    signal,
  )
  const clientOf = ({ key }: AcmeAccount) => new acme.Client({ directoryUrl, accountKey: key })
  const { host, account, formerAccount } = request
  if (formerAccount) await undefinedIfRefused(withdrawAuthorizations(clientOf(formerAccount), host))
  return await new Ordering(clientOf(account), request, { ...deps, authorityMs }, signal).run()
}

/**
 * Deactivates the account's valid authorizations for `host` (RFC 8555, section 7.5.2). Otherwise the
 * account could get certificates for weeks without a new challenge. Each authorization is found by
 * creating an order, because there is no other way to see which one the certificate authority would
 * use. The account itself stays active, because it is derived from an old balancer key, and is needed
 * again if the operator switches back to that key.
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
      // Logging in to the certificate authority doesn't involve this order's domain, so the failure
      // applies to all domains.
      if (failure instanceof OrderError) failure.scope = 'all'
      throw failure
    })
    this.#assertClockIsCorrect()
    const { order, key } = (await this.#findEarlierOrder()) ?? (await this.#createOrder())
    if (order.status === 'pending')
      for (const authorization of await this.#client.getAuthorizations(order))
        await this.#authorize(order, authorization)
    if ((await this.#waitWhileOrderIs(order, 'pending')).status === 'ready') {
      const [, csr] = await acme.crypto.createCsr({ altNames: [host] }, key)
      await this.#client.finalizeOrder(order, csr)
    }
    const chain = await this.#client.getCertificate(await this.#waitWhileOrderIs(order, 'processing'))
    const certificate = readCertificate(
      host,
      formatCertificatePem(settings.directory, String(chain), key),
    )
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
    // Look for an existing account first. For an existing account, `acme-client` would send
    // `termsOfServiceAgreed` as an update, which Pebble (the ACME test server) refuses.
    const account = await undefinedIfRefused(
      this.#client.createAccount({ onlyReturnExisting: true, ...contact }),
    )
    if (account === undefined)
      await this.#client.createAccount({ termsOfServiceAgreed: true, ...contact })
  }

  /**
   * Throws if the renewal isn't due yet according to the certificate authority's clock, which means
   * that this host's clock is wrong. Without this check, every new certificate would immediately appear
   * to be due for renewal.
   */
  #assertClockIsCorrect(): void {
    const { replaces, dueAtMs } = this.#request
    if (replaces === undefined || dueAtMs === undefined) return
    const nowMs = this.#deps.authorityMs()
    if (nowMs < dueAtMs - lifetimeMs(replaces) * CLOCK_TOLERANCE_SHARE)
      throw new OrderError('acme-clock', new Date(nowMs).toISOString())
  }

  async #findEarlierOrder(): Promise<{ order: Order; key: string } | undefined> {
    const { earlier } = this.#request
    if (earlier === undefined) return undefined
    // The lookup can be refused if the certificate authority has forgotten the order, or if a new
    // balancer key changed the account.
    const order = await undefinedIfRefused(this.#client.getOrder({ url: earlier.url } as Order))
    return order === undefined || order.status === 'invalid' ? undefined : { order, key: earlier.key }
  }

  async #createOrder(): Promise<{ order: Order; key: string }> {
    const { host, settings, onOrder } = this.#request
    const key = (await acme.crypto.createPrivateEcdsaKey(CURVES[settings.key_type])).toString()
    const { profile, replaces } = await this.#chooseOptionalFields()
    const fields = { identifiers: [{ type: 'dns', value: host }], profile }
    const replacement = { ...fields, replaces }
    const order = await this.#client.createOrder(replacement).catch((failure: unknown) => {
      // The authority rejects `replaces` if it has forgotten the certificate, or if an order that was
      // lost has already replaced it. Only the second case has a standard error, so try without the
      // field after any rejection that doesn't ask for a pause.
      const { status, retryAfterMs } = failure instanceof OrderError ? failure : {}
      if (replaces === undefined || status === undefined || retryAfterMs !== undefined) throw failure
      return this.#client.createOrder(fields)
    })
    await onOrder({ url: order.url, key })
    return { order, key }
  }

  /**
   * Returns the order's `profile` (draft-ietf-acme-profiles) and `replaces` (RFC 9773, section 5). A
   * client may only send them if the authority's directory announces them.
   */
  async #chooseOptionalFields(): Promise<{
    profile?: string | undefined
    replaces?: string | undefined
  }> {
    const { settings, replaces: old } = this.#request
    const { directory, profile } = settings
    const replaces = old?.authority === directory ? old.renewalId : undefined
    if (profile === undefined && replaces === undefined) return {}
    const { renewalInfo, meta } = Features.safeParse((await acme.axios.get(directory)).data).data ?? {}
    const offered = Object.keys(meta?.profiles ?? {})
    if (profile !== undefined && !offered.includes(profile)) {
      const others = offered.length === 0 ? 'It has no profiles' : `It offers ${joinNames(offered)}`
      throw new OrderError(
        'acme-refused',
        `it does not offer the profile ${profile} in acme.profile. ${others}`,
      )
    }
    return { profile, replaces: renewalInfo === undefined ? undefined : replaces }
  }

  /**
   * Completes a challenge to prove that this cluster controls the host name. HAProxy responds to
   * HTTP-01 challenges without involving the agent.
   */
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
      const isBlocked =
        type === 'http-01' && readProblemType(error) === 'urn:ietf:params:acme:error:connection'
      throw new OrderError(
        isBlocked ? 'acme-blocked' : 'acme-challenge',
        readProblemDetail(error) ?? `the authorization is ${checked.status}`,
      )
    } finally {
      // Ignore a failed cleanup, because a leftover TXT record does no harm.
      if (type === 'dns-01') await this.#runHook('cleanup', response).catch(() => undefined)
    }
  }

  /**
   * Runs `acme.dns_hook` to add or remove the TXT record of a DNS-01 challenge. The arguments are the
   * same as for lego's `exec` provider, so that scripts written for lego and Traefik work.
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
    throw new OrderError('acme-refused', readProblemDetail(next.error) ?? `the order is ${next.status}`)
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
 * Awaits a request to the certificate authority, and returns undefined if the authority refuses it.
 * @throws Any other error, including a refusal because of a rate limit.
 */
function undefinedIfRefused<T>(request: Promise<T>): Promise<T | undefined> {
  return request.catch((failure: unknown) => {
    const isRefused = failure instanceof OrderError && failure.problem.code === 'acme-refused'
    if (isRefused && failure.retryAfterMs === undefined) return undefined
    throw failure
  })
}

function readCa(path: string): Promise<string> {
  return readTextFileAsync(path, RESPONSE_BYTES_MAX).catch((failure: unknown) => {
    throw new OrderError('acme-ca-file', messageOf(failure), { cause: failure })
  })
}

/**
 * Limits the duration, size and number of the HTTP requests that `acme-client` makes, and converts
 * their errors to `OrderError`.
 * @returns A function that returns the time in the `Date` header of the certificate authority's last
 *   response, in milliseconds since the Unix epoch.
 */
function configureHttpClient(ca: string | undefined, clock: Clock, signal: AbortSignal) {
  const { interceptors } = acme.axios
  // Remove the previous order's interceptors, and also the library's built-in ones, which would retry
  // requests after delays that are unbounded and can't be aborted.
  interceptors.request.clear()
  interceptors.response.clear()
  const limits = {
    maxContentLength: RESPONSE_BYTES_MAX,
    maxRedirects: 0,
    validateStatus: null, // the response interceptor below handles every status
    httpsAgent: new Agent({ ca }),
  }
  let authorityMs = clock.wallMs()
  let requests = 0
  interceptors.request.use(config => {
    // Limit the number of requests. If the certificate authority's response lacked the account's URL,
    // for example, `acme-client` would otherwise keep asking for that URL forever.
    if (++requests > REQUESTS_MAX)
      throw new OrderError('acme-bad-response', 'the order is not making progress')
    // Use an abort signal as well, because the `timeout` option doesn't stop a response that trickles
    // in byte by byte.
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
      const isBadNonce = readProblemType(data) === 'urn:ietf:params:acme:error:badNonce'
      // The library immediately retries a request with a bad nonce.
      if (status < 300 || isBadNonce) return response
      const code = status < 500 ? 'acme-refused' : 'acme-unreachable'
      const pauseMs =
        parseRetryAfterMs(headers['retry-after'], authorityMs) ??
        (status === 429 ? RATE_LIMIT_PAUSE_MS : undefined)
      const detail = readProblemDetail(data) ?? `status ${status}`
      const scope = status >= 500 ? 'all' : parseRateLimitScope(detail)
      throw new OrderError(code, detail, { retryAfterMs: pauseMs, scope, status })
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

/**
 * Determines from an error message which rate limit was reached. Let's Encrypt only identifies the
 * limit through a link to its documentation.
 */
function parseRateLimitScope(detail: string): PauseScope | undefined {
  if (detail.includes('#new-orders-per-account')) return 'orders'
  return detail.includes('#new-certificates-per-registered-domain') ? 'domain' : undefined
}

function readProblemType(problem: unknown): unknown {
  return (problem as { type?: unknown } | null | undefined)?.type
}

/** Returns the `detail` field of a problem document (RFC 7807). */
function readProblemDetail(problem: unknown): string | undefined {
  const { detail } = (problem ?? {}) as { detail?: unknown }
  return typeof detail === 'string' ? detail : undefined
}

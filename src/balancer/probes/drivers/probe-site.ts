/** Sends requests to a site in the same way as a user would. */
import { randomUUID } from 'node:crypto'
import { lookup } from 'node:dns/promises'
import { get as getHttp, STATUS_CODES } from 'node:http'
import { get as getHttps } from 'node:https'
import { isIP } from 'node:net'
import { hasCode, isLoopback, isWildcard } from '../../../base/tools/index.ts'
import { PROBE_PATH } from '../../haproxy/config/schema.ts'
import type { Probe } from '../judge.ts'
import { followRedirects, type ResponseHead } from '../redirects.ts'
import { MARK } from '../routes.ts'

export interface ProbeOptions {
  /**
   * True if requesting the page could wake a sleeping service. In that case, the probe requests only a
   * path to which HAProxy responds itself.
   */
  readonly mayWake?: boolean
  /**
   * The URLs of the application's sites. A probe follows redirects to these sites, as well as redirects
   * within the probed domain.
   */
  readonly sites?: readonly { readonly url: string; readonly mayWake: boolean }[]
  readonly signal?: AbortSignal | undefined
}

/**
 * The probe's timeouts. The response timeout must allow for the 10 s that a request waits if its pool
 * has no servers. The body is read briefly, so that HAProxy doesn't log an aborted request.
 */
const TIMEOUT_MS = { connect: 5_000, response: 15_000, body: 1_000, all: 30_000 }
const BODY_BYTES_MAX = 2 ** 20
const ADDRESSES_MAX = 8
/**
 * Matches the TLS errors that don't prove that a site is broken. The site may use a private certificate
 * authority that only its users' browsers trust, or may require a client certificate.
 */
const INCONCLUSIVE_TLS_ERROR =
  /UNABLE_TO_(GET_ISSUER|VERIFY_LEAF)|SELF_SIGNED_CERT_IN_CHAIN|CERTIFICATE_REQUIRED/

type ProbeResult = Pick<Probe, 'outcome' | 'result' | 'status' | 'isCached' | 'isTlsFailure'>

const ALL_PAGES_REFUSED: ProbeResult = {
  status: 400,
  outcome: 'bad',
  result:
    "400 Bad Request for every page, which can mean that the application doesn't allow this host name",
}

class NoResponseError extends Error {
  readonly probe: ProbeResult

  constructor(probe: ProbeResult) {
    super(probe.result)
    this.probe = probe
  }
}

/**
 * Requests a URL from each IP address that its domain resolves to, bypassing caches. Pass the result to
 * `verifyProbesAgainstLogs`. Never rejects.
 */
export async function probeSite(url: string, options: ProbeOptions = {}): Promise<Probe[]> {
  let ips: string[]
  try {
    const addresses = await lookup(hostnameOf(new URL(url)), { all: true })
    ips = [...new Set(addresses.map(({ address }) => address))].slice(0, ADDRESSES_MAX)
  } catch (failure) {
    return hasCode(failure, 'ENOTFOUND')
      ? [{ url, outcome: 'blocked', result: 'its domain does not resolve to an address' }]
      : [{ url, outcome: 'unclear', result: 'DNS does not answer' }]
  }
  return await Promise.all(
    ips.map(async ip => ({ url, ip, ...(await probeSiteAtIp(url, ip, options)) })),
  )
}

/**
 * Probes a site at one IP address. The result includes up to two `marks`, which are strings to look for
 * in the load balancers' access logs. Finding either one proves that the probe reached a load balancer.
 * The first mark is a random string, which the probe sends in a request that HAProxy answers itself.
 * The second is the page's request ID, which isn't enough on its own because a CDN can replace it.
 */
async function probeSiteAtIp(
  site: string,
  ip: string,
  { mayWake, sites = [], signal: callerSignal }: ProbeOptions,
) {
  const signal = AbortSignal.any([
    AbortSignal.timeout(TIMEOUT_MS.all),
    ...(callerSignal ? [callerSignal] : []),
  ])
  const random = randomUUID()
  const haproxyUrl = new URL(`${PROBE_PATH}/${random}`, site)
  const firstUrl = mayWake ? haproxyUrl : new URL(`?muster-probe=${random}`, site)
  const ids: unknown[] = []
  const send = async (url: URL, cookie: string) => {
    const response = await request(
      url,
      url.hostname === firstUrl.hostname ? ip : undefined,
      cookie,
      signal,
    ).catch((failure: unknown) => {
      if (!(failure instanceof NoResponseError) || url.origin === firstUrl.origin) throw failure
      throw new NoResponseError({
        ...failure.probe,
        result: `${failure.message} after a redirect to ${url.origin}`,
      })
    })
    ids.push(response.headers['x-request-id'])
    return response
  }
  const shouldFollow = (url: URL) =>
    !sites.some(other => other.mayWake && url.href.startsWith(other.url)) &&
    (url.hostname === firstUrl.hostname || sites.some(other => url.href.startsWith(`${other.url}/`)))
  const [end] = await Promise.all([
    followRedirects(firstUrl, send, shouldFollow).then(
      async last => {
        // Status 400 doesn't prove that the site is broken. A WebSocket server responds with 400 and
        // the `Sec-WebSocket-Version` header (RFC 6455, 4.2.2). An API may respond with 400 only for
        // `/`, so if that header is missing, try a random path as well.
        if (last.status !== 400 || last.headers['sec-websocket-version'])
          return classifyResponse(last, firstUrl)
        const other = await send(new URL(random, firstUrl), '').catch(() => undefined)
        return other?.status === 400 ? ALL_PAGES_REFUSED : classifyResponse(last, firstUrl)
      },
      (failure: unknown): ProbeResult =>
        failure instanceof NoResponseError
          ? failure.probe
          : { outcome: 'bad', result: 'it sent a redirect with an invalid URL or cookie' },
    ),
    mayWake || request(haproxyUrl, ip, '', signal).catch(() => undefined),
  ])
  const [id] = ids
  const marks = typeof id === 'string' && MARK.test(id) ? [random, id] : [random]
  return ids.length === 0 ? end : { ...end, marks }
}

/**
 * Sends a GET request, and returns the response's status and headers.
 * @param ip The address to connect to. Defaults to any address of the URL's domain.
 * @throws NoResponseError
 */
function request(url: URL, ip: string | undefined, cookie: string, signal: AbortSignal) {
  return new Promise<ResponseHead>((resolve, reject) => {
    let isConnected = false
    let isSecured = false
    const headers = {
      host: url.host,
      'user-agent': 'muster',
      accept: 'text/html,*/*',
      'cache-control': 'no-cache',
      ...(cookie && { cookie }),
    }
    const get = url.protocol === 'https:' ? getHttps : getHttp
    const outgoing = get(url, { hostname: ip ?? hostnameOf(url), headers, agent: false, signal })
    const fail = (outcome: Probe['outcome'], result: string) => {
      const isTlsFailure = isConnected && url.protocol === 'https:' && !isSecured
      reject(new NoResponseError({ outcome, result, ...(isTlsFailure && { isTlsFailure }) }))
      outgoing.destroy()
    }
    const { connect, response, body } = TIMEOUT_MS
    const timers = [
      setTimeout(
        () => isConnected || fail('blocked', `no connection in ${connect / 1_000} s`),
        connect,
      ),
      setTimeout(() => fail('bad', `no response in ${response / 1_000} s`), response),
    ]
    outgoing.on('close', () => timers.forEach(clearTimeout))
    outgoing.on('socket', socket =>
      socket.on('connect', () => (isConnected = true)).on('secureConnect', () => (isSecured = true)),
    )
    outgoing.on('response', incoming => {
      let bytes = 0
      const end = () => {
        resolve({ status: incoming.statusCode ?? 0, headers: incoming.headers })
        outgoing.destroy()
      }
      timers.splice(0).forEach(clearTimeout)
      timers.push(setTimeout(end, body))
      outgoing.prependListener('error', end)
      incoming.on('data', (chunk: Buffer) => (bytes += chunk.length) > BODY_BYTES_MAX && end())
      incoming.on('error', end).on('close', end)
    })
    outgoing.on('error', ({ code = '', message }: NodeJS.ErrnoException) => {
      if (['ENETUNREACH', 'EADDRNOTAVAIL'].includes(code)) fail('unclear', 'there is no route to it')
      else if (code === 'ABORT_ERR') fail('unclear', 'the probe was aborted')
      else if (!isConnected) fail('blocked', `no connection (${code})`)
      else if (code === 'ERR_TLS_CERT_ALTNAME_INVALID')
        fail('bad', 'its certificate is for another domain')
      else fail(INCONCLUSIVE_TLS_ERROR.test(code) ? 'unclear' : 'bad', message)
    })
  })
}

function classifyResponse(last: Awaited<ReturnType<typeof followRedirects>>, first: URL): ProbeResult {
  const { status, headers, url, isLoop } = last
  if (headers['muster-maintenance']) return { outcome: 'good', result: 'the maintenance page' }
  if (headers['muster-probe'])
    return { outcome: 'good', result: 'the load balancer answered without waking a service' }
  if (isLoop) return { status, outcome: 'bad', result: `a redirect loop at ${url.pathname}` }
  const target = status >= 300 && status < 400 ? URL.parse(headers.location ?? '', url.href) : null
  if (target !== null && isLocalhostUrl(target) && target.hostname !== first.hostname)
    return { status, outcome: 'bad', result: `${status}, which sends users to ${target.host}` }
  // A response with `cf-mitigated` is only Cloudflare's browser challenge, so it doesn't count as an
  // error.
  const isGood = status < 500 || headers['cf-mitigated'] !== undefined
  const place = url.host + url.pathname === first.host + first.pathname ? '' : ` at ${url.pathname}`
  const result = `${status} ${STATUS_CODES[status] ?? ''}`.trim() + place
  const isCached =
    Number(headers.age) > 0 ||
    /HIT|STALE/i.test(String([headers['cf-cache-status'], headers['x-cache']]))
  return { status, outcome: isGood ? 'good' : 'bad', result, ...(isCached && { isCached }) }
}

function isLocalhostUrl(url: URL): boolean {
  const host = hostnameOf(url)
  return host === 'localhost' || (isIP(host) !== 0 && (isLoopback(host) || isWildcard(host)))
}

function hostnameOf({ hostname }: URL): string {
  return hostname.replace(/^\[|]$/g, '')
}

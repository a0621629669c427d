/** Sends requests from this computer, as a visitor does. */
import { lookup } from 'node:dns/promises'
import { get as getHttp, type IncomingMessage, STATUS_CODES } from 'node:http'
import { get as getHttps } from 'node:https'
import { hasCode, probePort } from '../../base/tools/index.ts'
import type { TriedPort, Visit } from '../plan/outside-view.ts'

/** A request for a pool without servers waits for 10 s. */
const TIMEOUT_MS = { connect: 5_000, response: 15_000 }
const ADDRESSES_MAX = 8
/** The site may have a private authority that only browsers know, or may ask for a client's certificate. */
const UNTRUSTED = /UNABLE_TO_(GET_ISSUER|VERIFY_LEAF)|SELF_SIGNED_CERT_IN_CHAIN|CERTIFICATE_REQUIRED/

/** Requests a URL at each address of its name. It follows no redirect. Never rejects. */
export async function visit(url: string, signal?: AbortSignal): Promise<Visit[]> {
  try {
    const found = await lookup(new URL(url).hostname.replace(/^\[|]$/g, ''), { all: true })
    const ips = [...new Set(found.map(({ address }) => address))].slice(0, ADDRESSES_MAX)
    return await Promise.all(ips.map(ip => request(url, ip, signal).then(end => ({ url, ip, ...end }))))
  } catch (failure) {
    return hasCode(failure, 'ENOTFOUND')
      ? [{ url, outcome: 'blocked', result: 'DNS has no address for its name' }]
      : [{ url, outcome: 'unclear', result: 'DNS does not answer' }]
  }
}

export interface PublicBalancer {
  readonly host: string
  readonly ips: readonly string[]
  readonly httpPort?: number | undefined
  readonly httpsPort?: number | undefined
}

export function tryPorts(balancers: readonly PublicBalancer[]): Promise<TriedPort[]> {
  const tries = balancers.flatMap(({ host, ips, httpPort, httpsPort }) =>
    ips.flatMap(ip =>
      [httpPort ?? [], httpsPort ?? []].flat().map(async port => {
        const state = await probePort({ ip, port }, port === httpPort, TIMEOUT_MS.connect)
        return { host, ip, port, isHttps: port === httpsPort, isOpen: state !== 'closed' }
      }),
    ),
  )
  return Promise.all(tries)
}

type End = Pick<Visit, 'outcome' | 'result' | 'status'>

function request(url: string, ip: string, signal: AbortSignal | undefined): Promise<End> {
  return new Promise(resolve => {
    let isConnected = false
    const headers = { host: new URL(url).host, 'user-agent': 'muster', accept: '*/*' }
    const sent = (url.startsWith('https:') ? getHttps : getHttp)(url, {
      hostname: ip,
      headers,
      agent: false,
      signal,
    })
    const end = (last: End) => {
      for (const timer of timers) clearTimeout(timer)
      resolve(last)
      sent.destroy()
    }
    const { connect, response } = TIMEOUT_MS
    const timers = [
      setTimeout(
        () =>
          isConnected || end({ outcome: 'blocked', result: `no connection in ${connect / 1_000} s` }),
        connect,
      ),
      setTimeout(
        () => end({ outcome: 'bad', result: `no response in ${response / 1_000} s` }),
        response,
      ),
    ]
    sent.on('socket', socket => socket.on('connect', () => (isConnected = true)))
    sent.on('response', got => end(endOfResponse(got)))
    sent.on('error', ({ code = '', message }: NodeJS.ErrnoException) => {
      if (['ENETUNREACH', 'EADDRNOTAVAIL'].includes(code))
        end({ outcome: 'unclear', result: 'this computer has no route there' })
      else if (!isConnected) end({ outcome: 'blocked', result: `no connection (${code})` })
      else end({ outcome: UNTRUSTED.test(code) ? 'unclear' : 'bad', result: message })
    })
  })
}

function endOfResponse({ statusCode = 0, headers }: IncomingMessage): End {
  if (headers['muster-maintenance']) return { outcome: 'good', result: 'the maintenance page' }
  if (headers['muster-probe'])
    return { outcome: 'good', result: 'the balancer answers; no service was woken' }
  // With that header, Cloudflare only wants to see a browser.
  const isGood = statusCode < 500 || headers['cf-mitigated'] !== undefined
  return {
    status: statusCode,
    outcome: isGood ? 'good' : 'bad',
    result: `${statusCode} ${STATUS_CODES[statusCode] ?? ''}`.trim(),
  }
}

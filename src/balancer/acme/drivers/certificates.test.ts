/**
 * Runs several load balancers in one process against Pebble, a real ACME server. The domain is a
 * wildcard, which is validated through DNS, so the tests don't need HAProxy.
 */
// @module-tag system
import { createPrivateKey } from 'node:crypto'
import { readFileSync, writeFileSync } from 'node:fs'
import type { ServerResponse } from 'node:http'
import { join } from 'node:path'
import { afterAll, afterEach, beforeAll, expect, test } from 'vitest'
import { TestAuthority } from '../../../../test/harness/authority.ts'
import { Tier } from '../../../../test/harness/tier.ts'
import { eventually, until } from '../../../../test/harness/wait.ts'
import { Scope, silentLog, systemClock, systemRandom } from '../../../base/tools/index.ts'
import { deriveAcmeAccount } from '../acme-account.ts'
import { formatCertificatePem, lifetimeMs, readCertificate } from '../certificate.ts'
import { OrderError } from '../problem.ts'
import { acme, type AcmeSettings } from '../schema.ts'
import type { OrderAttempt } from '../shared-state.ts'
import { Certificates } from './certificates.ts'
import { CertificateFiles } from './certificate-files.ts'
import { orderCertificate } from './order.ts'
import { RenewalInfoReader } from './renewal-info.ts'

const HOST = '*.example.test'
const HOUR_MS = 3_600_000
const DAY_MS = 86_400_000
const KEY = new Uint8Array(32)

let tier: Tier
let authority: TestAuthority
const scope = new Scope()
let started = 0
/** An offset that is added to the monotonic clock, to simulate elapsed time. */
let elapsedMs = 0

beforeAll(async () => {
  tier = await Tier.open()
  authority = await TestAuthority.start(tier, { trustsAll: true })
})
afterEach(async () => {
  await scope.move()[Symbol.asyncDispose]()
  Object.assign(authority, { answer: undefined, beforeResponse: undefined })
  authority.orderRequests.length = 0
  authority.paths.length = 0
})
afterAll(async () => {
  await authority[Symbol.asyncDispose]()
  await tier[Symbol.asyncDispose]()
})

const settings = (more: object = {}): AcmeSettings =>
  acme.parse({ ...authority.settings, dns_hook: 'true', ...more })

/** @param askOthers returns the responses of the other load balancers */
async function startBalancer(askOthers: () => unknown[] | Promise<unknown[]> = () => []) {
  const node = `lb-${++started}`
  const files = new CertificateFiles(join(tier.directory, node))
  const wall = { offsetMs: 0 }
  const history: string[] = []
  const certificates = new Certificates(settings(), {
    clock: {
      ...systemClock,
      nowMs: () => systemClock.nowMs() + elapsedMs,
      wallMs: () => Date.now() + wall.offsetMs,
    },
    node,
    files,
    log: silentLog,
    random: systemRandom,
    balancerKey: KEY,
    record: ({ command, outcome }) => history.push(`${command}: ${outcome}`),
    runCommand: () => Promise.resolve(undefined),
    askOthers: async () => {
      const nameOf = (response: unknown) => (response as { node?: string } | null)?.node ?? 'other'
      const asked = (await askOthers()).map(response => ({
        name: nameOf(response),
        ip: '10.0.0.9',
        response,
      }))
      return { asked, isJoining: false }
    },
  })
  await certificates.prepare([HOST], settings())
  certificates.configure([HOST], settings())
  scope.run(signal => certificates.run(() => Promise.resolve(), signal))
  const status = () => certificates.status()[0]
  const untilCertificate = () =>
    eventually(
      () => status()?.certificate,
      found => found !== undefined,
    )
  const untilProblem = (code: string) =>
    eventually(
      () => status()?.problem,
      found => found?.code === code,
    )
  const untilReplaced = (old: { fingerprint: string } | undefined) =>
    eventually(
      () => status()?.certificate,
      found => found?.fingerprint !== old?.fingerprint,
    )
  const skip = (ms: number) => {
    wall.offsetMs += ms
    certificates.wake()
  }
  const pem = () => certificates.sharedState().hosts[0]?.pem ?? ''
  const untilWindow = () =>
    until(() => status()?.certificate?.renewAtMs !== readCertificate(HOST, pem())?.renewAtMs)
  return {
    pem,
    untilWindow,
    skip,
    untilReplaced,
    certificates,
    history,
    path: files.pemPath(HOST),
    wall,
    status,
    untilCertificate,
    untilProblem,
  }
}

test('two load balancers that announce an order at the same moment place only one order', async () => {
  const both: Certificates[] = []
  const haveAnnounced = Promise.withResolvers<void>()
  let isMet = false
  // The first load balancer that wants to order gets no response until the second one wants to order
  // too.
  const askOtherOf = (self: number) => async () => {
    const wanting = both.filter(balancer => balancer.sharedState().ordering !== undefined)
    isMet ||= wanting.length === 2
    if (isMet) haveAnnounced.resolve()
    else if (wanting[0] !== undefined && wanting[0] === both[self]) await haveAnnounced.promise
    return isMet ? [both[1 - self]?.sharedState()] : []
  }
  const balancers = [await startBalancer(askOtherOf(0)), await startBalancer(askOtherOf(1))]
  both.push(...balancers.map(({ certificates }) => certificates))
  await haveAnnounced.promise
  const [first, second] = await Promise.all(balancers.map(({ untilCertificate }) => untilCertificate()))
  expect([first?.fingerprint, authority.orders]).toEqual([second?.fingerprint, 1])
})

test.for([365, -365])(
  'a clock jump of %i days does not trigger an order, and is reported in the status',
  async days => {
    const { certificates, wall, untilCertificate, untilProblem } = await startBalancer()
    await untilCertificate()
    wall.offsetMs = days * DAY_MS
    certificates.wake()
    await untilProblem('acme-clock')
    expect(authority.orders).toBe(1)
  },
)

const isRenewalInfo = (path = '') => path.includes('/renewalInfo/')
const listRenewalInfoRequests = () => authority.paths.filter(isRenewalInfo)
const inDays = (days: number) => new Date(Date.now() + days * DAY_MS)

test('two load balancers renew a certificate early, with one order, when the authority tells them to (C8)', async () => {
  const both: Certificates[] = []
  const first = await startBalancer(() => both.slice(1).map(other => other.sharedState()))
  const old = await first.untilCertificate()
  const second = await startBalancer(() => [first.certificates.sharedState()])
  both.push(first.certificates, second.certificates)
  for (const { untilWindow } of [first, second]) await untilWindow()
  await until(() => Date.now() > (old?.startsAtMs ?? 0) + 1_000) // certificates are dated in seconds

  await authority.suggestWindow(first.pem(), inDays(-2), inDays(-1))
  for (const { skip } of [first, second]) skip(7 * HOUR_MS) // Pebble's Retry-After is 6 hours
  const renewed = await first.untilReplaced(old)
  expect((await second.untilReplaced(old))?.fingerprint).toBe(renewed?.fingerprint)
  expect(authority.orders).toBe(2)
  expect(authority.orderRequests.map(({ replaces }) => replaces)).toContain(old?.renewalId ?? 'an ID')
})

test("the status shows a renewal time inside the authority's window, and nothing is ordered before then (C8)", async () => {
  const { pem, skip, status, untilCertificate, untilWindow } = await startBalancer()
  await untilCertificate()
  await untilWindow()
  const start = inDays(10)
  const end = inDays(11)
  await authority.suggestWindow(pem(), start, end)
  skip(7 * HOUR_MS)
  await until(() => (status()?.certificate?.renewAtMs ?? Infinity) <= end.getTime())
  expect(status()?.certificate?.renewAtMs).toBeGreaterThanOrEqual(start.getTime())
  expect([status()?.isPending, authority.orders, listRenewalInfoRequests().length]).toEqual([
    false,
    1,
    2,
  ])
})

const WINDOW = { start: '2030-01-02T04:00:00Z', end: '2030-01-03t06:00:00.5+02:00' }

test.for<[string, number, unknown, object]>([
  [
    'a window',
    200,
    { suggestedWindow: WINDOW },
    {
      window: { startMs: Date.UTC(2030, 0, 2, 4), endMs: Date.UTC(2030, 0, 3, 4) + 500 },
      retryAfterMs: 120_000,
    },
  ],
  [
    'an empty window',
    200,
    { suggestedWindow: { ...WINDOW, end: WINDOW.start } },
    { isTemporary: false },
  ],
  [
    'a window without dates',
    200,
    { suggestedWindow: { start: '1', end: '2' } },
    { isTemporary: false },
  ],
  ['an unknown certificate', 404, {}, { isTemporary: false, retryAfterMs: undefined }],
  ['an outage', 503, {}, { isTemporary: true, retryAfterMs: 120_000 }],
])('renewal information that reports %s is understood (C8)', async ([, status, body, expected]) => {
  authority.answer = ({ url }, response) =>
    isRenewalInfo(url) &&
    Boolean(response.writeHead(status, { 'retry-after': '120' }).end(JSON.stringify(body)))
  expect(await new RenewalInfoReader(settings(), systemClock, NEVER).check('a.b')).toMatchObject(
    expected,
  )
})

test('an authority without renewal information is not sent `replaces` (C8)', async () => {
  const replaces = await orderCertificate(requestFor(HOST), ORDER_DEPS, NEVER)
  const at = (path: string) => new URL(path, authority.settings.directory)
  const directory = {
    newNonce: at('/nonce-plz'),
    newAccount: at('/sign-me-up'),
    newOrder: at('/order-plz'),
  }
  authority.answer = ({ url }, response) =>
    url === '/dir' && Boolean(response.end(JSON.stringify(directory)))
  const reader = new RenewalInfoReader(settings(), systemClock, NEVER)
  expect(await reader.check('a.b')).toEqual({ kind: 'unsupported' })
  await orderCertificate({ ...requestFor(HOST), replaces }, ORDER_DEPS, NEVER)
  expect(authority.orderRequests.filter(request => 'replaces' in request)).toEqual([])
})

test('an order is placed without `replaces` if the authority refuses that field (C8)', async () => {
  const replaces = await orderCertificate(requestFor(HOST), ORDER_DEPS, NEVER)
  const renewal = { ...requestFor(HOST), replaces }
  await orderCertificate(renewal, ORDER_DEPS, NEVER)
  // The certificate has now been replaced, which Pebble refuses with status 409.
  authority.orderRequests.length = 0
  await orderCertificate(renewal, ORDER_DEPS, NEVER)
  const sent = new Set(authority.orderRequests.map(request => request.replaces))
  expect([...sent]).toEqual([replaces.renewalId, undefined])
  // Pebble answers with status 500 if it doesn't know the certificate.
  const unknown = { ...replaces, renewalId: replaces.renewalId?.replace(/\..*/, '.AQ') }
  await orderCertificate({ ...renewal, replaces: unknown }, ORDER_DEPS, NEVER)
  expect(authority.orders).toBe(4)
})

test('an operator renews a certificate now, and another load balancer takes over if the order fails (C8)', async () => {
  const first = await startBalancer()
  const old = await first.untilCertificate()
  await until(() => Date.now() > (old?.startsAtMs ?? 0) + 1_000)
  authority.answer = ({ url }, response) =>
    url === '/order-plz' && Boolean(response.writeHead(403).end())
  expect(first.certificates.requestRenewal('other.test')).toBe(false)
  expect(first.certificates.requestRenewal(HOST)).toBe(true)
  await first.untilProblem('acme-refused')
  await scope.move()[Symbol.asyncDispose]()
  authority.answer = undefined

  const second = await startBalancer(() => [first.certificates.sharedState()])
  second.skip(HOUR_MS)
  await second.untilReplaced(old)
  expect([second.status()?.isPending, authority.orders]).toEqual([false, 2])
})

test('an order has the configured key type, which is P-256 by default (C11)', async () => {
  const orderCurve = async (more: object) => {
    const request = { ...requestFor(HOST), settings: settings(more) }
    const { pem } = await orderCertificate(request, ORDER_DEPS, NEVER)
    return createPrivateKey(pem).asymmetricKeyDetails?.namedCurve
  }
  expect(await orderCurve({})).toBe('prime256v1')
  expect(await orderCurve({ key_type: 'p384' })).toBe('secp384r1')
})

test('an order asks for the configured profile, and a short-lived certificate is due halfway through its lifetime (C11)', async () => {
  const profiles = { classic: 90 * 86_400, shortlived: 160 * 3_600 }
  await using otherTier = await Tier.open()
  await using other = await TestAuthority.start(otherTier, { trustsAll: true, profiles })
  const order = (profile: string) =>
    orderCertificate(
      { ...requestFor(HOST), settings: settings({ ...other.settings, profile }) },
      ORDER_DEPS,
      NEVER,
    )
  const certificate = await order('shortlived')
  expect(other.orderRequests.at(-1)?.profile).toBe('shortlived')
  expect(lifetimeMs(certificate)).toBeLessThanOrEqual(160 * HOUR_MS)
  expect(certificate.renewAtMs - certificate.startsAtMs).toBeLessThanOrEqual(80 * HOUR_MS)
  await expect(order('short')).rejects.toThrow(
    /does not offer the profile short.*classic and shortlived/,
  )
})

test('a corrupted certificate file is rewritten', async () => {
  const { certificates, path, untilCertificate } = await startBalancer()
  await untilCertificate()
  const [{ pem = '' } = {}] = certificates.sharedState().hosts
  writeFileSync(path, pem.slice(0, 500))
  certificates.wake()
  await eventually(
    () => readFileSync(path, 'utf8'),
    text => text === pem,
  )
})

test('a load balancer does not copy a certificate that is corrupted, is for another domain, or has the wrong key', async () => {
  const good = await orderCertificate(requestFor(HOST), ORDER_DEPS, NEVER)
  const other = await orderCertificate(requestFor('*.other.test'), ORDER_DEPS, NEVER)
  const KEY_BLOCK = /-----BEGIN PRIVATE.*/s
  const withOtherKey = good.pem.replace(KEY_BLOCK, KEY_BLOCK.exec(other.pem)?.[0] ?? '')
  const answerWith = (pem: string) => ({
    node: 'other',
    nowMs: 0,
    hosts: [{ host: HOST, pem, attempt: 'garbage' }],
  })
  const wrong = [other.pem, withOtherKey, good.pem.slice(0, 500), 'x'.repeat(100_000)].map(answerWith)
  const misled = await startBalancer(() => [null, 'text', { hosts: 1 }, ...wrong])
  expect(misled.status()?.certificate).toBeUndefined()
  const served = await startBalancer(() => [answerWith(good.pem)])
  expect(served.status()?.certificate).toEqual(good)
})

test('a load balancer does not copy a certificate that no known authority signed, and the event log says so', async () => {
  const good = await orderCertificate(requestFor(HOST), ORDER_DEPS, NEVER)
  const certificate = join(tier.directory, 'forged.crt')
  const key = join(tier.directory, 'forged.key')
  await tier.exec(
    'openssl',
    'req',
    '-x509',
    '-newkey',
    'ec',
    '-pkeyopt',
    'ec_paramgen_curve:P-256',
    '-nodes',
    '-subj',
    '/CN=forged',
    '-addext',
    `subjectAltName=DNS:${HOST}`,
    '-keyout',
    key,
    '-out',
    certificate,
  )
  const [, issuer = ''] = good.pem.match(/-----BEGIN CERTIFICATE.*?END CERTIFICATE-----/gs) ?? []
  // The issuer is a real authority, but it didn't sign this certificate.
  const chain = `${readFileSync(certificate, 'utf8')}${issuer}`
  const hosts = [
    { host: HOST, pem: formatCertificatePem(good.authority, chain, readFileSync(key, 'utf8')) },
  ]
  const { status, history } = await startBalancer(() => [{ node: 'other', nowMs: 0, hosts }])
  expect(status()?.certificate).toBeUndefined()
  expect(history).toEqual([
    expect.stringMatching(/^copy certificate .* refused: .*not signed by a known/),
  ])
})

test('a member that appears as an unresponsive load balancer in every other query delays an order only once', async () => {
  let questions = 0
  const balancer = await startBalancer(() => {
    elapsedMs += 10_000
    return ++questions % 2 === 0 ? [] : [null]
  })
  await balancer.untilCertificate()
})

test.for(['/order-plz', '/chalZ', '/finalize-order'])(
  'an order that is interrupted after %s is resumed',
  async step => {
    let earlier: OrderAttempt['order']
    const request = {
      ...requestFor(`*${step.replace('/', '.').toLowerCase()}.test`),
      onOrder: async (order: OrderAttempt['order']) => void (earlier = order),
    }
    authority.answer = (_, response) =>
      authority.paths.some(path => path.startsWith(step)) && Boolean(response.destroy())
    await expect(orderCertificate(request, ORDER_DEPS, NEVER)).rejects.toThrow(
      /socket hang up|ECONNRESET|EPIPE/,
    )
    authority.answer = undefined
    await orderCertificate({ ...request, earlier }, ORDER_DEPS, NEVER)
    expect(authority.orders).toBe(1)
  },
)

const ORDER_DEPS = { clock: systemClock, runCommand: () => Promise.resolve(undefined) }
const NEVER = new AbortController().signal
const requestFor = (host: string) => {
  const account = deriveAcmeAccount(Buffer.from(KEY).toString('base64'))
  return {
    host,
    settings: settings(),
    account,
    replaces: undefined,
    dueAtMs: undefined,
    earlier: undefined,
    onOrder: () => Promise.resolve(),
  }
}

const FAULTS: Readonly<
  Record<string, [code: string, response: (response: ServerResponse) => unknown]>
> = {
  'closes the connection': ['acme-unreachable', response => response.destroy()],
  'is down': ['acme-unreachable', response => response.writeHead(503).end('<h1>down</h1>')],
  refuses: ['acme-refused', response => response.writeHead(403).end('{"detail": "no"}')],
  'responds with HTML': ['acme-bad-response', response => response.end('<html>')],
  'answers null': ['acme-bad-response', response => response.end('null')],
  'responds with 5 MB': ['acme-unreachable', response => response.end('x'.repeat(5e6))],
}

test.for(Object.entries(FAULTS))(
  'at each step, an order fails with the right reason if the authority %s',
  async ([fault, [code, answer]]) => {
    for (const step of ['/dir', '/sign-me-up', '/order-plz', '/my-order', '/certZ']) {
      // Skipped because an order without an account URL makes 250 requests, and the HTML case already
      // covers that.
      if (fault === 'answers null' && step === '/sign-me-up') continue
      authority.answer = ({ url = '' }, response) => url.startsWith(step) && Boolean(answer(response))
      const ordering = orderCertificate(requestFor(HOST), ORDER_DEPS, NEVER)
      const codeOf = (failure: unknown) =>
        failure instanceof OrderError ? failure.problem.code : 'acme-bad-response'
      expect(await ordering.then(() => 'ordered', codeOf), step).toBe(code)
    }
  },
)

test("an unresponsive authority does not delay the agent's shutdown", async () => {
  const isAsked = Promise.withResolvers<void>()
  authority.answer = () => isAsked.resolve() ?? true
  const { status } = await startBalancer()
  await isAsked.promise
  await scope.move()[Symbol.asyncDispose]()
  // No failure is recorded, so the next agent can continue immediately.
  expect(status()?.problem).toBeUndefined()
})

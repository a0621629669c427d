/**
 * Runs several load balancers in one process against Pebble, a real ACME server. The domain is a
 * wildcard, which is validated through DNS, so the tests don't need HAProxy.
 */
// @module-tag system
import { readFileSync, writeFileSync } from 'node:fs'
import type { ServerResponse } from 'node:http'
import { join } from 'node:path'
import { afterAll, afterEach, beforeAll, expect, test } from 'vitest'
import { TestAuthority } from '../../../../test/harness/authority.ts'
import { Tier } from '../../../../test/harness/tier.ts'
import { eventually } from '../../../../test/harness/wait.ts'
import { Scope, silentLog, systemClock, systemRandom } from '../../../base/tools/index.ts'
import { deriveAcmeAccount } from '../acme-account.ts'
import { formatCertificatePem } from '../certificate.ts'
import { OrderError } from '../problem.ts'
import type { OrderAttempt } from '../shared-state.ts'
import { Certificates } from './certificates.ts'
import { CertificateFiles } from './certificate-files.ts'
import { orderCertificate } from './order.ts'

const HOST = '*.example.test'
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
  Object.assign(authority, { response: undefined, beforeResponse: undefined })
  authority.paths.length = 0
})
afterAll(async () => {
  await authority[Symbol.asyncDispose]()
  await tier[Symbol.asyncDispose]()
})

const settings = () => ({ ...authority.settings, dns_hook: 'true' })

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
  return {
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

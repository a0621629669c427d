/** Tests ACME certificates with real agents, HAProxy and the Pebble ACME server. */
import { KeyObject } from 'node:crypto'
import { once } from 'node:events'
import { mkdirSync, readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { connect } from 'node:tls'
import 'reflect-metadata' // @peculiar/x509 fails to load without it
import { X509CertificateGenerator } from '@peculiar/x509'
import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import { TestAuthority } from '../../harness/authority.ts'
import { keyFor, send } from '../../harness/keys.ts'
import { programPath } from '../../harness/programs.ts'
import { get } from '../../../src/sandbox/drivers/get.ts'
import {
  sentencesIn,
  loadOn,
  type MusterConfig,
  LONG_TIMEOUT_CHECK,
  Tier,
  type TierAgent,
  untilReady,
  verdictOn,
} from '../../harness/tier.ts'
import { eventually } from '../../harness/wait.ts'
import { Scope } from '../../../src/base/tools/index.ts'
import { toRawRequest } from '../../../src/cluster/api/index.ts'
import { askPeer } from '../../support/ask-peer.ts'

const NAME = 'shop.example.test'
const KEY = Buffer.alloc(32, 7).toString('base64')
const BALANCER_KEY = Buffer.alloc(32, 9).toString('base64')

interface BalancerOptions extends MusterConfig {
  readonly tls?: object
  readonly template?: string
  readonly env?: Record<string, string>
}

function balancerOf(tier: Tier, host: number, { tls, template }: BalancerOptions): object {
  const frontend = {
    bind: `${tier.ip(host)}:80`,
    pool: 'web',
    redirect_to_https: true,
    tls: { bind: `${tier.ip(host)}:443`, hosts: [NAME], ...tls },
  }
  return {
    stats: false,
    template,
    frontends: { http: frontend },
    pools: { web: { check: LONG_TIMEOUT_CHECK } },
  }
}

/** Starts the load balancer `lb-N` on host N. Every other load balancer joins `lb-1`. */
function startBalancer(
  tier: Tier,
  authority: TestAuthority,
  host: number,
  options: BalancerOptions = {},
): TierAgent {
  return tier.muster(
    `lb-${host}`,
    host,
    {
      cluster: {
        encrypt: KEY,
        balancer_key: BALANCER_KEY,
        join: host === 1 ? [] : [tier.gossip(1)],
        ...options.cluster,
      },
      acme: { ...authority.settings, ...options.acme },
      balancer: balancerOf(tier, host, options),
      ...(options.api && { api: options.api }),
    },
    options.env,
  )
}

function changeBalancer({ directory }: TierAgent, balancer: object): void {
  const path = join(directory, 'muster.yaml')
  writeFileSync(path, JSON.stringify({ ...JSON.parse(readFileSync(path, 'utf8')), balancer }))
}

/**
 * Writes a self-signed certificate and its key to `path`, as a user would provide them. The certificate
 * is valid for 90 days, of which `daysLeft` remain.
 */
async function makeCertificate(path: string, name = NAME, daysLeft = 13): Promise<void> {
  const algorithm = { name: 'ECDSA', namedCurve: 'P-256', hash: 'SHA-256' }
  const keys = await crypto.subtle.generateKey(algorithm, true, ['sign', 'verify'])
  const inDays = (days: number) => new Date(Date.now() + days * 86_400_000)
  const options = {
    name: `CN=${name}`,
    keys,
    signingAlgorithm: algorithm,
    notBefore: inDays(daysLeft - 90),
    notAfter: inDays(daysLeft),
  }
  const certificate = await X509CertificateGenerator.createSelfSigned(options, crypto)
  const key = KeyObject.from(keys.privateKey).export({ format: 'pem', type: 'pkcs8' })
  writeFileSync(path, `${certificate.toString('pem')}\n${key.toString()}`)
}

/**
 * Performs a TLS handshake with `ip`, as a browser would.
 * @returns The certificate's serial number.
 * @throws If the certificate isn't valid.
 */
async function served(ip: string, ca: string, servername = NAME): Promise<string> {
  const socket = connect({ host: ip, port: 443, servername, ca })
  try {
    await once(socket, 'secureConnect')
    return socket.getPeerCertificate().serialNumber
  } finally {
    socket.destroy()
  }
}

function untilServed(ip: string, ca: string, servername = NAME): Promise<string> {
  return eventually(
    () => served(ip, ca, servername),
    () => true,
  )
}

async function certificateOf(agent: TierAgent) {
  const [certificate] = (await agent.status()).balancer?.certificates ?? []
  if (certificate === undefined) throw new Error(`${agent.name} reports no certificate`)
  return certificate
}

function untilProblem(agent: TierAgent, code: string) {
  return eventually(
    () => certificateOf(agent),
    ({ why }) => why.also?.code === code,
  )
}

async function reloadsOf(agents: readonly TierAgent[]): Promise<unknown[]> {
  return await Promise.all(agents.map(async agent => (await agent.status()).balancer?.haproxy.reloads))
}

test('a domain is redirected to HTTPS while it waits for its certificate, and still gets one (S83)', async () => {
  await using tier = await Tier.open()
  await using authority = await TestAuthority.start(tier)
  const ip = tier.ip(1)
  const tls = { bind: `${ip}:443`, hosts: [NAME, 'plain.test'] }
  const web = { domains: ['pool.test', 'http://plain.test'], check: LONG_TIMEOUT_CHECK }
  const balancer = tier.muster('lb-1', 1, {
    acme: authority.settings,
    balancer: { frontends: { http: { bind: `${ip}:80`, pool: 'web', tls } }, pools: { web } },
  })
  tier.backend('web-2', 2)
  await untilReady(balancer, ['web-2'])
  const askPort80 = (host: string) =>
    tier.exec('curl', '-so/dev/null', '-w%{http_code}', `-HHost: ${host}`, `http://${ip}/`)
  const root = await authority.root()
  for (const name of ['pool.test', NAME]) {
    await expect(served(ip, root, name)).rejects.toThrow('self-signed')
    expect(await askPort80(name), name).toBe('308')
  }
  expect(await askPort80('plain.test')).toBe('200')
  await untilProblem(balancer, 'acme-no-address') // until then, a new domain isn't a fault
  await expect(tier.ask(balancer, 'why', NAME)).rejects.toThrow('certificate')

  for (const name of ['pool.test', 'plain.test', NAME]) await authority.point(name, [1])
  await tier.ask(balancer, 'apply')
  await untilServed(ip, root)
})

test("two load balancers get their certificate behind a hosting provider's load balancer that uses the PROXY protocol", {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  await using authority = await TestAuthority.start(tier)
  await authority.point(NAME, [1])
  const listen = (port: number) =>
    `listen port${port}\n timeout connect 5s\n timeout client 30s\n timeout server 30s\n bind ${tier.ip(1)}:${port}\n` +
    [2, 3].map(host => ` server lb-${host} ${tier.ip(host)}:${port} send-proxy-v2 check\n`).join('')
  writeFileSync(join(tier.directory, 'front.cfg'), listen(80) + listen(443))
  tier.run('front', [programPath('haproxy'), '-db', '-f', join(tier.directory, 'front.cfg')])
  for (const host of [2, 3]) {
    const { frontends, ...others } = balancerOf(tier, host, {}) as { frontends: { http: object } }
    tier.muster(`lb-${host}`, host, {
      cluster: { encrypt: KEY, balancer_key: BALANCER_KEY, join: [tier.gossip(5 - host)] },
      acme: authority.settings,
      balancer: {
        ...others,
        trusted_proxies: '127.0.0.0/8',
        frontends: { http: { ...frontends.http, accept_proxy: true } },
      },
    })
  }
  const ca = await authority.root()
  const serial = await untilServed(tier.ip(1), ca)
  await tier.signal('lb-2', 'TERM')
  expect(await untilServed(tier.ip(1), ca)).toBe(serial)
})

test('two load balancers that start together order one certificate, and a third serves it from its first handshake', async () => {
  await using tier = await Tier.open()
  await using authority = await TestAuthority.start(tier)
  await authority.point(NAME, [1, 2])
  const root = await authority.root()
  const first = startBalancer(tier, authority, 1)
  const second = startBalancer(tier, authority, 2)
  const serial = await untilServed(tier.ip(1), root)
  expect(await untilServed(tier.ip(2), root)).toBe(serial)

  const third = startBalancer(tier, authority, 3)
  // Ignore resets too, because the agent briefly opens the port to check that it is free before HAProxy
  // starts.
  const firstHandshake = () =>
    served(tier.ip(3), root).catch((failure: NodeJS.ErrnoException) =>
      failure.code === 'ECONNREFUSED' || failure.code === 'ECONNRESET' ? '' : failure.message,
    )
  expect(await eventually(firstHandshake, outcome => outcome !== '', 5)).toBe(serial)
  await eventually(
    () => certificateOf(first),
    ({ balancers }) => balancers.length === 3,
  )
  expect(authority.orders).toBe(1)
  expect(await tier.ask(third, 'history')).toContain(`copy certificate ${NAME}`)
  expect(await reloadsOf([first, second, third])).toEqual([0, 0, 0])
  expect(await tier.ask(first, 'status')).toMatch(
    /shop.example.test +\S+ \S+ UTC +\S+ \S+ UTC +lb-1, lb-2, lb-3/,
  )
  // The site has no server, so `muster why` exits with status 1.
  await expect(tier.ask(first, 'why', NAME)).rejects.toThrow(
    /the certificate shop.example.test is valid until .* on lb-1, lb-2 and lb-3/,
  )
})

/** Starts one load balancer with `api.listen`, and waits until it serves its certificate. */
async function startSite(
  tier: Tier,
  authority: TestAuthority,
  options: BalancerOptions = {},
): Promise<TierAgent> {
  await authority.point(NAME, [1])
  const balancer = startBalancer(tier, authority, 1, {
    api: { listen: `${tier.ip(1)}:7374` },
    ...options,
  })
  await untilServed(tier.ip(1), await authority.root())
  return balancer
}

test("a certificate is renewed early when the authority's renewal information says so, and with muster renew (C8)", async () => {
  await using tier = await Tier.open()
  await using authority = await TestAuthority.start(tier)
  const root = await authority.root()
  const stopped = await startSite(tier, authority)
  const first = await served(tier.ip(1), root)
  const untilReplaced = (serial: string) =>
    eventually(
      () => served(tier.ip(1), root),
      found => found !== serial,
    )

  // Restart the agent, because it would otherwise only ask the authority again in six hours.
  const pem = readFileSync(join(stopped.directory, `s/certificates/${NAME}.pem`), 'utf8')
  await authority.suggestWindow(pem, new Date(Date.now() - 7_200_000), new Date(Date.now() - 3_600_000))
  await tier.ask(stopped, 'handover')
  const balancer = startBalancer(tier, authority, 1)
  const second = await untilReplaced(first)

  expect(await tier.ask(balancer, 'renew', NAME.toUpperCase())).toContain(`${NAME} is valid until`)
  expect(await served(tier.ip(1), root)).not.toBe(second)
  expect(authority.orders).toBe(3)
  expect(await tier.ask(balancer, 'history')).toContain(`renew ${NAME}`)
  await expect(tier.ask(balancer, 'renew', 'other.test')).rejects.toThrow(
    'does not manage a certificate for other.test',
  )

  authority.answer = ({ url }, response) =>
    url === '/order-plz' &&
    Boolean(response.writeHead(429, { 'retry-after': '3600' }).end('{"detail": "too many"}'))
  await expect(tier.ask(balancer, 'renew', NAME)).rejects.toThrow(/too many.*keeps trying/s)
})

test('muster why names the address that does not answer, instead of blaming the healthy one (C9)', async () => {
  await using tier = await Tier.open()
  await using authority = await TestAuthority.start(tier)
  await authority.point(NAME, [9, 1]) // Pebble only tries the first address
  const balancer = startBalancer(tier, authority, 1)
  await untilProblem(balancer, 'acme-blocked')
  const why = await tier.ask(balancer, 'why', NAME).catch(String)
  expect(why).toContain(`also resolves to ${tier.ip(9)}, where no load balancer answers`)
  expect(why).not.toContain(`cannot connect to port 80 of ${tier.ip(1)}`)
})

test('muster apply replaces a certificate if acme.directory has changed', {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  await using authority = await TestAuthority.start(tier)
  const balancer = await startSite(tier, authority)
  const root = await authority.root()
  const old = await served(tier.ip(1), root)
  const path = join(balancer.directory, 'muster.yaml')
  writeFileSync(path, readFileSync(path, 'utf8').replace('/dir"', '/dir#2"'))
  expect(await tier.ask(balancer, 'plan')).toContain(
    'all certificates for tls.hosts will be ordered again',
  )
  await tier.ask(balancer, 'apply')
  expect(await served(tier.ip(1), root)).not.toBe(old)
})

test('a load balancer starts even if its certificate file is a directory and its account file is empty, and sets both aside', async () => {
  await using tier = await Tier.open()
  await using authority = await TestAuthority.start(tier)
  const directory = join(tier.directory, 'lb-1', 's', 'certificates')
  mkdirSync(join(directory, `${NAME}.pem`), { recursive: true })
  writeFileSync(join(directory, 'account.secret'), '')
  const balancer = await startSite(tier, authority)
  expect(readdirSync(directory).filter(name => name.endsWith('.damaged'))).toEqual([
    'account.secret.damaged',
    `${NAME}.pem.damaged`,
  ])
  expect(balancer.process.output).toMatch(new RegExp(`is damaged.*${NAME}.pem`))
  expect(balancer.process.output).toContain('found no saved certificate')
})

test('a load balancer whose clock is a year ahead is reported, and no certificate is reported as expired', {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  await using authority = await TestAuthority.start(tier)
  const right = await startSite(tier, authority)
  const shift = 'const now=Date.now;Date.now=()=>now()+365*864e5'
  const env = { NODE_OPTIONS: `--import=data:text/javascript,${encodeURIComponent(shift)}` }
  const wrong = startBalancer(tier, authority, 2, { env })
  await untilServed(tier.ip(2), await authority.root())
  for (const balancer of [right, wrong]) {
    const status = await eventually(
      () => tier.ask(balancer, 'status').catch(String),
      text => /clock on lb-2/.test(text),
      500,
      30_000,
    )
    expect(status).not.toMatch(/has expired|expired at|critical.*certificate/)
  }
  expect(authority.orders).toBe(1)
})

test('a load balancer reports that a frozen load balancer may still be serving an expired certificate', {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  await using authority = await TestAuthority.start(tier, { lifetimeS: 40 })
  const first = await startSite(tier, authority)
  const frozen = startBalancer(tier, authority, 2)
  await eventually(
    () => certificateOf(first),
    ({ balancers }) => balancers.length === 2,
  )
  await tier.signal(frozen.name, 'STOP')
  await eventually(
    () => tier.ask(first, 'status').catch(String),
    text => /lb-2.*expired.*may still be serving/.test(text),
  )
})

test('muster why reports a firewall that blocks the certificate authority from port 80', {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  await using authority = await TestAuthority.start(tier)
  await authority.point(NAME, [1])
  // Reject every GET request whose challenge token (at byte 32) doesn't begin with `must`. The token of
  // Muster's self-check does, so only the certificate authority is blocked.
  const rule = `ip daddr ${tier.ip(1)} tcp dport 80 @ih,0,32 0x47455420 @ih,256,32 != 0x6d757374 reject with tcp reset`
  await tier.exec(
    'nft',
    `table inet wall { chain in { type filter hook input priority 0; ${rule}; }; }`,
  )
  await using _wall = {
    [Symbol.asyncDispose]: async () => {
      await tier.exec('nft', 'delete table inet wall')
    },
  }
  const balancer = startBalancer(tier, authority, 1)
  await untilProblem(balancer, 'acme-blocked')
  await expect(tier.ask(balancer, 'why', NAME)).rejects.toThrow(
    `cannot connect to port 80 of ${tier.ip(1)}, although this load balancer can`,
  )
})

describe('with one load balancer', () => {
  const scope = new Scope()
  let tier: Tier
  let balancer: TierAgent
  beforeAll(async () => {
    tier = scope.use(await Tier.open())
    const options = { tls: { hosts: [NAME, '*.apps.test'] }, acme: { dns_hook: 'false' } }
    balancer = await startSite(tier, scope.use(await TestAuthority.start(tier)), options)
  })
  afterAll(() => scope[Symbol.asyncDispose]())

  test("port 80 redirects all requests except ACME challenges for the load balancer's own domains", async () => {
    const askPort80 = async (host: string, path: string) =>
      await tier.exec(
        'curl',
        '-sw',
        ' %{http_code}',
        '-H',
        `Host: ${host}`,
        `http://${tier.ip(1)}${path}`,
      )
    expect(await askPort80(NAME, '/')).toBe('308')
    expect(await askPort80(NAME, '/.well-known/acme-challenge/a_1')).toMatch(/^a_1\.[\w-]{43} 200$/)
    expect(await askPort80(NAME, '/.well-known/acme-challenge/<script>')).toBe('308')
    expect(await askPort80('a.apps.test', '/.well-known/acme-challenge/a_1')).toMatch(/ 200$/)
    expect(await askPort80('certbot.example.test', '/.well-known/acme-challenge/a_1')).toBe('308')
  })

  test("only an agent with the balancer key can fetch a private key, and the history records that agent's address", async () => {
    const directory = join(balancer.directory, 's/certificates')
    expect(statSync(join(directory, `${NAME}.pem`)).mode & 0o777).toBe(0o600)
    const askWith = (key: Buffer) =>
      askPeer(
        'lb-1',
        { ip: tier.ip(1), port: 7947 },
        { keys: [key] },
        toRawRequest('POST /internal/certificates', { body: { known: [] } }),
      )
    expect(await askWith(Buffer.from(KEY, 'base64'))).toMatchObject({ status: 403 })
    for (const _ of [1, 2])
      expect(JSON.stringify(await askWith(Buffer.from(BALANCER_KEY, 'base64')))).toContain(
        'PRIVATE KEY',
      )
    const reads = (await tier.ask(balancer, 'history'))
      .split('\n')
      .filter(line => line.includes('read cert'))
    expect(reads).toEqual([expect.stringMatching(/balancer at \d+\.\d+/)])
    await expect(askWith(Buffer.alloc(32, 8))).rejects.toThrow('a different cluster key')
    await expect(
      tier.exec('curl', '-sSk', `https://${tier.ip(1)}:7947/internal/certificates`),
    ).rejects.toThrow('exit code 35')
    const api = `http://${tier.ip(1)}:7374`
    const key = await keyFor(balancer, api)
    for (const path of ['internal/certificates', 'internal/certificates?a'])
      expect((await send(`${api}/${path}`, { key, method: 'POST' })).status).toBe(403)
    expect((await send(`${api}/v1/plan`, { key })).status).toBe(403)
    const keyLine =
      /PRIVATE KEY-----\n(.*)/.exec(readFileSync(join(directory, `${NAME}.pem`), 'utf8'))?.[1] ?? ''
    for (const path of ['status', 'why', 'history', 'members'])
      expect(await send(`${api}/v1/${path}`, { key })).toMatchObject({
        status: 200,
        body: expect.not.stringContaining(keyLine.slice(-16)),
      })
    expect(balancer.process.output).not.toContain('PRIVATE KEY')
  })
})

test('each certificate is renewed in time, without a reload and without a failed handshake', {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  await using authority = await TestAuthority.start(tier, { lifetimeS: 30 })
  await authority.point(NAME, [1, 2])
  const root = await authority.root()
  const balancers = [1, 2].map(host => startBalancer(tier, authority, host))
  tier.backend('web-3', 3, { cluster: { encrypt: KEY } })
  for (const balancer of balancers) await untilReady(balancer, ['web-3'])
  for (const host of [1, 2]) await untilServed(tier.ip(host), root)
  await using load = loadOn(tier, {
    url: `https://${tier.ip(1)}/`,
    insecure: true,
    ratePerSecond: 10,
  })
  const serials = [new Set<string>(), new Set<string>()]
  const failures: string[] = []
  const shakeHands = () =>
    Promise.all(
      serials.map(async (seen, index) => {
        await served(tier.ip(index + 1), root).then(
          serial => seen.add(serial),
          // Tolerate an expired certificate, because on a busy machine an order can take more than the
          // few seconds that are left.
          ({ message }: Error) => message !== 'certificate has expired' && failures.push(message),
        )
      }),
    )
  // Compare only the newest certificates, because one load balancer may serve a certificate that the
  // other skips.
  const isOver = () =>
    serials.every(seen => seen.size > 1) && new Set(serials.map(seen => [...seen].at(-1))).size === 1
  await eventually(shakeHands, () => failures.length > 0 || isOver(), 500)
  const { lost } = await verdictOn(tier, load)
  expect({ failures, lost, reloads: await reloadsOf(balancers) }).toEqual({
    failures: [],
    lost: 0,
    reloads: [0, 0],
  })
})

test('a new certificate is served even if the disk is full and another certificate file is broken', {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  await using authority = await TestAuthority.start(tier)
  await authority.point(NAME, [1])
  const own = join(tier.directory, 'own.pem')
  const state = join(tier.directory, 'lb-1/s')
  await makeCertificate(own, 'other.example.test')
  // Put the certificates on a separate file system. Otherwise, any file that the agent replaces could
  // free up space for them.
  const certificates = `${state}/certificates`
  for (const path of [state, certificates])
    await tier.exec('sh', '-c', `mkdir -p ${path} && mount -t tmpfs -o size=4m,mode=700 tmpfs ${path}`)
  const fillers = [`${certificates}/full`, `${state}/full`]
  // Add a hard link to each file, so that no space is freed if the agent replaces the file at this
  // moment.
  const link = `for f in ${certificates}/*.*; do ln -f $f ${certificates}/.link-$(basename $f); done`
  const fill = `for f in ${fillers.join(' ')}; do cat /dev/zero >>$f; done || :`
  authority.beforeResponse = async path => {
    if (path.startsWith('/certZ')) await tier.exec('sh', '-c', `: >${own}; ${link}; ${fill}`)
  }
  const balancer = startBalancer(tier, authority, 1, { tls: { certificates: own } })
  await untilServed(tier.ip(1), await authority.root())
  expect((await untilProblem(balancer, 'acme-disk')).reason).toMatch(/is valid until .*no space left/)
  await tier.exec('rm', ...fillers)
  await eventually(
    () => tier.exec('head', '-1', `${certificates}/${NAME}.pem`),
    line => line.startsWith('# authority'),
  )
  expect(authority.orders).toBe(1)
})

/**
 * The paths that an order requests from Pebble when it is created, and when its certificate is ready.
 */
const STEPS = ['/order-plz', '/certZ']

describe('if the load balancer that orders a certificate is killed', { tags: 'slow' }, () => {
  test.for(STEPS)(
    'after its request for %s, another load balancer gets the certificate',
    async step => {
      await using tier = await Tier.open()
      await using authority = await TestAuthority.start(tier)
      await authority.point(NAME, [1, 2])
      const balancers = [1, 2].map(host => startBalancer(tier, authority, host))
      let survivor = 0
      authority.beforeResponse = async path => {
        if (!path.startsWith(step)) return
        authority.beforeResponse = undefined
        const isOrdering = (agent: TierAgent) => agent.process.output.includes('ordering a certificate')
        const index = await eventually(
          () => balancers.findIndex(isOrdering),
          found => found >= 0,
        )
        const victim = balancers[index] as TierAgent
        const { pid, balancer } = await victim.status()
        // Point the domain at the survivor, as if a virtual IP had moved.
        await authority.point(NAME, [2 - index])
        for (const target of [pid, balancer?.haproxy.pid ?? 0]) await tier.signal(target, 'KILL')
        survivor = 2 - index
      }
      await eventually(
        () => survivor,
        host => host > 0,
      )
      await untilServed(tier.ip(survivor), await authority.root())
      expect(authority.orders).toBeLessThanOrEqual(2)
      console.log(step, { orders: authority.orders })
    },
  )
})

test("if a domain resolves elsewhere, Muster explains it, delays the order, and keeps serving the user's certificate", {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  await using authority = await TestAuthority.start(tier)
  const own = join(tier.directory, 'own.pem')
  await makeCertificate(own)
  tier.run('other', [
    process.execPath,
    '-e',
    `http.createServer((_, r) => r.writeHead(404).end()).listen(80, '${tier.ip(9)}')`,
  ])
  await eventually(
    () => get(`http://${tier.ip(9)}/`),
    () => true,
  )
  await authority.point(NAME, [9])
  const balancer = startBalancer(tier, authority, 1, { tls: { hosts: [], certificates: own } })
  await eventually(
    () => certificateOf(balancer),
    ({ why }) => why.code === 'certificate-expires',
  )
  await expect(tier.ask(balancer, 'doctor')).rejects.toThrow(
    /own.pem expires at .*\. Replace the file .*: muster apply/,
  )

  changeBalancer(balancer, balancerOf(tier, 1, { tls: { certificates: own } }))
  const sentence = `${NAME} resolves to ${tier.ip(9)}, which does not appear to be`
  await expect(tier.ask(balancer, 'apply')).rejects.toThrow(sentence)
  await expect(tier.ask(balancer, 'why', NAME)).rejects.toThrow(sentence)
  await served(tier.ip(1), readFileSync(own, 'utf8'))
  expect(authority.paths).toEqual([])

  await authority.point(NAME, [1])
  expect(await tier.ask(balancer, 'apply')).toContain(`the certificate ${NAME} is valid until`)
  changeBalancer(balancer, balancerOf(tier, 1, {}))
  await tier.ask(balancer, 'apply')
  await served(tier.ip(1), await authority.root())
})

test("O40: clients get Muster's certificate while the user's certificate is expired, even after a reload or a handover", async () => {
  await using tier = await Tier.open()
  await using authority = await TestAuthority.start(tier)
  await authority.point(NAME, [1])
  const own = join(tier.directory, 'own.pem')
  await makeCertificate(own, NAME, -1)
  const options = { tls: { certificates: own } }
  const balancer = startBalancer(tier, authority, 1, options)
  const root = await authority.root()
  await eventually(
    () => certificateOf(balancer),
    ({ why }) => why.code === 'certificate-valid',
  )
  const ordered = await served(tier.ip(1), root)

  changeBalancer(balancer, balancerOf(tier, 1, { tls: { ...options.tls, min_version: '1.3' } }))
  expect(await tier.ask(balancer, 'apply')).toContain('reload')
  expect(await served(tier.ip(1), root)).toBe(ordered)

  await tier.ask(balancer, 'handover')
  const next = startBalancer(tier, authority, 1, { tls: { ...options.tls, min_version: '1.3' } })
  await eventually(
    () => certificateOf(next),
    () => true,
  )
  expect(await served(tier.ip(1), root)).toBe(ordered)

  await makeCertificate(own, 'other.example.test')
  await tier.ask(next, 'apply')
  await served(tier.ip(1), readFileSync(own, 'utf8'), 'other.example.test')
  expect(await served(tier.ip(1), root)).toBe(ordered)
})

test("O40: clients get the user's wildcard certificate once Muster's certificate has expired", async () => {
  await using tier = await Tier.open()
  await using authority = await TestAuthority.start(tier, { lifetimeS: 10 })
  await authority.point(NAME, [1])
  const own = join(tier.directory, 'own.pem')
  await makeCertificate(own, '*.example.test')
  const balancer = startBalancer(tier, authority, 1, { tls: { certificates: own } })
  await eventually(
    () => certificateOf(balancer),
    ({ until }) => until !== undefined,
  )
  authority.answer = (_request, response) => Boolean(response.writeHead(503).end())
  await eventually(
    () => certificateOf(balancer),
    ({ why }) => why.code === 'certificate-expired',
  )
  await untilServed(tier.ip(1), readFileSync(own, 'utf8'))
})

test("the certificate authority's rate limit is respected by the other load balancer, by muster apply, and after a crash", {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  await using authority = await TestAuthority.start(tier)
  await authority.point(NAME, [1])
  let refusals = 0
  authority.answer = ({ url }, response) => {
    if (url !== '/order-plz') return false
    refusals++
    response
      .writeHead(429, { 'retry-after': '7200' })
      .end(JSON.stringify({ detail: 'too many certificates' }))
    return true
  }
  const balancers = [1, 2].map(host => startBalancer(tier, authority, host))
  for (const balancer of balancers) await untilProblem(balancer, 'acme-refused')
  await eventually(
    () => readdirSync(join(tier.directory, 'lb-2/s/certificates')),
    names => names.includes(`${NAME}.order.json`),
  )
  for (const { name } of balancers) await tier.signal(name, 'KILL')
  await Promise.all(balancers.map(agent => agent.process.exited))
  const again = tier.startAgain('lb-2', 2)
  await untilProblem(again, 'acme-refused')
  expect(await tier.ask(again, 'apply')).toContain(
    'refused the order: too many certificates. The next attempt is in 1 h',
  )
  expect(refusals).toBe(1)
})

test('a wildcard certificate is validated through a DNS hook, and works with a custom template', {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  await using authority = await TestAuthority.start(tier)
  const hook = join(tier.directory, 'hook')
  const template = join(tier.directory, 'own.hbs')
  const write = (crt: string) =>
    writeFileSync(
      template,
      `global\n stats socket {{settings.adminSocket}} level admin\nlisten web\n mode http\n bind ${tier.ip(1)}:80\n${crt}`,
    )
  write('')
  writeFileSync(hook, 'echo no such zone; exit 3')
  const options = { template, tls: { hosts: '*.example.test' }, acme: { dns_hook: `sh ${hook}` } }
  const balancer = startBalancer(tier, authority, 1, options)
  expect((await untilProblem(balancer, 'acme-hook')).reason).toMatch(
    /no bind line .*exit status 3: "no such zone"/,
  )
  write(` bind ${tier.ip(1)}:443 ssl{{acme.crt}}\n`)
  const action = '$([ $1 = present ] && echo set-txt || echo clear-txt)'
  writeFileSync(
    hook,
    `curl -sf -d "{\\"host\\": \\"$2\\", \\"value\\": \\"$3\\"}" ${authority.recordsUrl}/${action}`,
  )
  await tier.ask(balancer, 'apply')
  await untilServed(tier.ip(1), await authority.root(), 'any.example.test')
  expect(authority.orders).toBe(1)
})

test("without a balancer key, a load balancer gets its own certificate, and explains why it can't share it", async () => {
  await using tier = await Tier.open()
  await using authority = await TestAuthority.start(tier)
  await authority.point(NAME, [1])
  const [first, second] = [1, 2].map(host =>
    startBalancer(tier, authority, host, { cluster: { balancer_key: undefined } }),
  ) as [TierAgent, TierAgent]
  await untilServed(tier.ip(1), await authority.root())
  await eventually(
    () => first.status(),
    status => sentencesIn(status).join().includes('same cluster.balancer_key'),
  )
  expect((await untilProblem(second, 'acme-wrong-response')).until).toBeUndefined()
})

test("a load balancer that can't copy certificates from another one reports it, and orders its own certificate", {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  await using authority = await TestAuthority.start(tier)
  await authority.point(NAME, [1])
  const first = startBalancer(tier, authority, 1, { api: { peer_port: false } })
  await eventually(() => first.status(), Boolean)
  const second = startBalancer(tier, authority, 2)
  await untilServed(tier.ip(2), await authority.root())
  expect(sentencesIn(await second.status())).toContainEqual(
    expect.stringContaining('cannot copy certificates from lb-1'),
  )
})

/**
 * Tests certificates for hundreds of domains, with real agents, HAProxy and the Pebble ACME server.
 * Also checks that deploys don't reload HAProxy.
 */
import { KeyObject } from 'node:crypto'
import { once } from 'node:events'
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { connect } from 'node:tls'
import 'reflect-metadata' // @peculiar/x509 fails to load without it
import {
  BasicConstraintsExtension,
  SubjectAlternativeNameExtension,
  X509CertificateGenerator,
} from '@peculiar/x509'
import { expect, test } from 'vitest'
import { TestAuthority } from '../../harness/authority.ts'
import { DeployTier } from '../../harness/deploy-tier.ts'
import { CLUSTER_KEY, sentencesIn, Tier, type TierAgent } from '../../harness/tier.ts'
import { eventually, until } from '../../harness/wait.ts'
import { deriveAcmeAccount } from '../../../src/balancer/acme/acme-account.ts'
import { formatCertificatePem } from '../../../src/balancer/acme/certificate.ts'

const BALANCER_KEY = Buffer.alloc(32, 9).toString('base64')

const namesOf = (count: number, pattern: string) =>
  Array.from({ length: count }, (_, index) => pattern.replace('#', String(index)))

/** Returns `balancer` settings that spread the domains in `names` over `poolCount` pools. */
function balancerOf(tier: Tier, host: number, names: readonly string[], poolCount = 1) {
  const domainsOf = (pool: number) => names.filter((_, index) => index % poolCount === pool)
  const pools = namesOf(poolCount, 'app#').map((name, pool) => [
    name,
    { domains: domainsOf(pool), slots: 8 },
  ])
  const http = { bind: `${tier.ip(host)}:80`, tls: { bind: `${tier.ip(host)}:443` } }
  return { stats: false, frontends: { http }, pools: Object.fromEntries(pools) }
}

function startBalancer(tier: Tier, host: number, acme: object, names: string[], poolCount = 1) {
  const cluster = {
    encrypt: CLUSTER_KEY,
    balancer_key: BALANCER_KEY,
    join: host === 1 ? [] : [tier.gossip(1)],
  }
  return tier.muster(`lb-${host}`, host, {
    cluster,
    acme,
    balancer: balancerOf(tier, host, names, poolCount),
  })
}

function changeBalancer({ directory }: TierAgent, balancer: object): void {
  const path = join(directory, 'muster.yaml')
  writeFileSync(path, JSON.stringify({ ...JSON.parse(readFileSync(path, 'utf8')), balancer }))
}

/**
 * Returns true if a TLS handshake for `servername` succeeds with a valid certificate, as it would in a
 * browser.
 */
async function isServed(ip: string, ca: string, servername: string): Promise<boolean> {
  const socket = connect({ host: ip, port: 443, servername, ca })
  const isValid = await once(socket, 'secureConnect').then(Boolean, () => false)
  socket.destroy()
  return isValid
}

async function certificatesOf(agent: TierAgent) {
  return (await agent.status()).balancer?.certificates ?? []
}

function untilValid(agent: TierAgent, count: number, withinMs?: number) {
  const countValid = async () =>
    (await certificatesOf(agent)).filter(({ why }) => why.code === 'certificate-valid').length
  return eventually(countValid, valid => valid === count, 2_000, withinMs)
}

const reloadsOf = async (agent: TierAgent) => (await agent.status()).balancer?.haproxy.reloads

test('domains and their certificates are added and removed without a reload', {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  await using authority = await TestAuthority.start(tier)
  for (const name of ['a.test', 'b.test']) await authority.point(name, [1])
  const ip = tier.ip(1)
  const root = await authority.root()
  const balancer = startBalancer(tier, 1, authority.settings, ['a.test'])
  await untilValid(balancer, 1)
  changeBalancer(balancer, balancerOf(tier, 1, ['b.test']))
  await tier.ask(balancer, 'apply')
  await until(async () => (await isServed(ip, root, 'b.test')) && !(await isServed(ip, root, 'a.test')))
  expect(await tier.exec('curl', '-sw', '%{http_code}', '-H', 'Host: b.test', `http://${ip}/`)).toBe(
    '308',
  )
  expect(await reloadsOf(balancer)).toBe(0)
  await tier.ask(balancer, 'apply', '--reload')
  expect(await isServed(ip, root, 'b.test')).toBe(true)
})

/**
 * Saves a certificate for each domain in the state directory of `lb-2`, as if that load balancer had
 * ordered them.
 * @returns The root certificate that signed them, in PEM format.
 */
async function saveCertificates(
  tier: Tier,
  directory: string,
  names: readonly string[],
): Promise<string> {
  const signingAlgorithm = { name: 'ECDSA', namedCurve: 'P-256', hash: 'SHA-256' }
  const makeKeys = () => crypto.subtle.generateKey(signingAlgorithm, true, ['sign', 'verify'])
  const rootKeys = await makeKeys()
  const keys = await makeKeys()
  const extensions = [new BasicConstraintsExtension(true)]
  const root = await X509CertificateGenerator.createSelfSigned(
    { name: 'CN=root', keys: rootKeys, signingAlgorithm, extensions },
    crypto,
  )
  const folder = join(tier.directory, 'lb-2/s/certificates')
  mkdirSync(folder, { recursive: true })
  const authority = `${directory}#${deriveAcmeAccount(BALANCER_KEY).thumbprint.slice(0, 8)}`
  const key = KeyObject.from(keys.privateKey).export({ format: 'pem', type: 'pkcs8' }).toString()
  const common = {
    issuer: 'CN=root',
    publicKey: keys.publicKey,
    signingKey: rootKeys.privateKey,
    signingAlgorithm,
  }
  for (const name of names) {
    const own = {
      subject: `CN=${name}`,
      extensions: [new SubjectAlternativeNameExtension([{ type: 'dns', value: name }])],
    }
    const certificate = await X509CertificateGenerator.create({ ...common, ...own }, crypto)
    writeFileSync(
      join(folder, `${name}.pem`),
      formatCertificatePem(authority, certificate.toString('pem'), key),
    )
  }
  return root.toString('pem')
}

test('a running load balancer copies 500 certificates without a reload, and still serves them after a reload', {
  tags: 'slow',
  timeout: 900_000,
}, async () => {
  await using tier = await Tier.open()
  const names = namesOf(500, 'www.customer-#.invalid')
  const acme = { directory: `https://${tier.ip(9)}/dir`, ca: join(tier.directory, 'root.pem') }
  const root = await saveCertificates(tier, acme.directory, names)
  writeFileSync(acme.ca, root)
  // Only needed for its DNS server, which the self-checks query.
  await using _dns = await TestAuthority.start(tier)
  const first = startBalancer(tier, 1, acme, names, 50)
  const status = await eventually(() => first.status(), Boolean)
  expect(sentencesIn(status).filter(text => text.includes('customer')).length).toBeLessThan(12)
  startBalancer(tier, 2, acme, names, 50)
  await untilValid(first, 500, 600_000)
  expect(await reloadsOf(first)).toBe(0)
  for (let start = 0; start < names.length; start += 20) {
    const handshakes = names.slice(start, start + 20).map(name => isServed(tier.ip(1), root, name))
    expect(await Promise.all(handshakes), names[start]).not.toContain(false)
  }
  await tier.ask(first, 'apply', '--reload')
  for (const host of [1, 2]) expect(await isServed(tier.ip(host), root, names[499] ?? '')).toBe(true)
  expect(await tier.ask(first, 'status').catch(String)).toContain('500 of 500 certificates are valid')
})

test("the 51st subdomain of a domain is postponed because of Let's Encrypt's rate limit, even after a crash", {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  await using authority = await TestAuthority.start(tier)
  const names = [...namesOf(51, 'n#.shop.co.uk'), 'other.co.uk']
  for (const name of names) await authority.point(name, [1])
  const first = startBalancer(tier, 1, await authority.poseAsLetsEncrypt(), names)
  await untilValid(first, 51, 280_000)
  await tier.signal(first.name, 'KILL')
  await first.process.exited
  const again = tier.startAgain(first.name, 1)
  const waiting = await eventually(
    async () => (await certificatesOf(again)).find(({ why }) => why.also?.code === 'acme-limit'),
    Boolean,
  )
  expect(waiting?.reason).toMatch(
    /shop.co.uk is postponed until .* UTC, because .* only 50 new certificates per week/,
  )
  expect(authority.orders).toBe(51)
})

test('a rate limit that the certificate authority imposes on the account postpones the orders for all new domains', {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  await using authority = await TestAuthority.start(tier)
  const names = namesOf(3, 'n#.test')
  for (const name of names) await authority.point(name, [1])
  let refusals = 0
  authority.answer = ({ url }, response) => {
    if (url !== '/order-plz') return false
    const detail = `too many new orders (${++refusals}): see https://letsencrypt.org/docs/rate-limits/#new-orders-per-account`
    return Boolean(response.writeHead(429, { 'retry-after': '7200' }).end(JSON.stringify({ detail })))
  }
  const balancer = startBalancer(tier, 1, authority.settings, names)
  await eventually(
    () => certificatesOf(balancer),
    all => all.length === 3 && all.every(({ why }) => why.also !== undefined),
  )
  expect(refusals).toBe(1)
})

test('a hanging order for a misconfigured domain is abandoned so that a working domain gets its certificate', {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  await using authority = await TestAuthority.start(tier)
  await authority.point('good.test', [1])
  let isHanging = false
  let wasGivenUp = false
  authority.answer = ({ url = '' }, response) => {
    if (isHanging || !url.startsWith('/chalZ')) return false
    response.on('close', () => (wasGivenUp = true))
    return (isHanging = true)
  }
  const balancer = startBalancer(tier, 1, authority.settings, ['wrong.test'])
  await until(() => isHanging)
  changeBalancer(balancer, balancerOf(tier, 1, ['wrong.test', 'good.test']))
  await tier.ask(balancer, 'apply').catch(String)
  await untilValid(balancer, 1)
  expect(wasGivenUp).toBe(true)
  expect(balancer.process.output).not.toContain('no response within')
})

test("a deploy with replicas, assets and an error page doesn't reload HAProxy, and neither does adding a domain", {
  tags: 'slow',
}, async () => {
  await using fleet = await DeployTier.open([1, 2])
  const deploy = async (version: string, domains: string[]) => {
    const web = {
      build: 'node app.js build',
      command: 'node app.js',
      assets: 'assets',
      scale: 3,
      env: fleet.env,
      domains,
    }
    fleet.configure(
      'shop',
      [1, 2],
      { web },
      { balancer: { pools: { web: { error_page: 'sorry.html' } } } },
    )
    writeFileSync(join(fleet.folderOf('shop'), 'sorry.html'), 'Back soon')
    fleet.commit('shop', version)
    // The deploy's own test request fails, because the domains aren't in DNS.
    const { output } = await fleet.muster('shop', ['deploy'])
    const served = await fleet.tier.exec(
      'curl',
      '-s',
      '-H',
      `Host: ${domains.at(-1)?.slice(7)}`,
      fleet.tier.site,
    )
    expect(served, output).toContain(version)
    return await reloadsOf(fleet.agent(1))
  }
  const reloads = await deploy('v1', ['http://a.test'])
  expect(await deploy('v2', ['http://a.test'])).toBe(reloads)
  expect(await deploy('v3', ['http://a.test', 'http://b.test'])).toBe(reloads)
})

/**
 * Checks that a deploy judges a release both by Muster's test requests and by requests from clients.
 */
import { request } from 'node:http'
import { expect, test } from 'vitest'
import { DeployTier } from '../../harness/deploy-tier.ts'
import { askMany, loadOn, verdictOn } from '../../harness/tier.ts'
import { eventually } from '../../harness/wait.ts'
import { poll } from '../../../src/base/tools/index.ts'

const SLOW = { tags: 'slow' }
/** Makes the canary check so long that a bad release fails it, however busy the machine is. */
const UNTIL_FAILURE = ['--canary-time', '10m']

interface Shop {
  readonly name?: string
  readonly web?: object
  readonly balancer?: object
}

async function openShop(hosts: number[]) {
  const fleet = await DeployTier.open(hosts)
  /** Deploys `version`, checks that the command exits with `status`, and returns its output. */
  const deploy = async (version: string, status: number, shop: Shop = {}, args: string[] = []) => {
    const { name = 'web', web, balancer } = shop
    const service = { command: 'node app.js', domains: '*', ready: { http: '/up' }, env: fleet.env }
    fleet.configure('shop', hosts, { [name]: { ...service, ...web } }, { balancer })
    fleet.commit('shop', version)
    const ended = await fleet.muster('shop', ['deploy', ...args])
    expect(ended.status, ended.output).toBe(status)
    return ended.output
  }
  const untilServing = (version: string) =>
    eventually(
      () => askMany(fleet.tier.site),
      names => names.join() === version,
    )
  return { fleet, deploy, untilServing }
}

/**
 * Keeps sending requests until the result is disposed.
 * @param from The client addresses, which are sent in `X-Forwarded-For` as a trusted proxy would send
 *   them.
 */
function visit({ tier }: DeployTier, method: string, path: string, from = ['192.0.2.1']) {
  const ended = new AbortController()
  const send = (address: string) =>
    new Promise(resolve => {
      const options = { method, agent: false, headers: { 'x-forwarded-for': address } }
      request(new URL(path, tier.site), options, response => response.resume())
        .on('error', resolve)
        .on('close', resolve)
        .end()
    })
  const sendAll = () => Promise.all(from.map(send)).then(() => false)
  const sending = poll(sendAll, { pauseMs: 50, signal: ended.signal })
  return {
    async [Symbol.asyncDispose]() {
      ended.abort()
      await sending
    },
  }
}

test(
  'without any traffic, a release fails if its domain responds worse than before, unless --ignore-errors is set',
  SLOW,
  async () => {
    const { fleet, deploy, untilServing } = await openShop([1])
    await using _fleet = fleet
    // The exit status is 1, because the request from the user's machine gets the 500 too.
    expect(await deploy('v1-errors', 1)).toContain('warning: GET / of "*" answers 500')
    expect(await deploy('v2', 0)).toContain('GET / of "*" answers 200')
    const output = await deploy('v3-errors', 1)
    expect(output).toContain('web: GET / of "*" answers 500 in the new release, and 200 in the old one')
    expect(output).toContain('add --ignore-errors')
    await untilServing('v2')
    await deploy('v4-errors', 0, {}, ['--ignore-errors'])
    await untilServing('status 500')
  },
)

test('a release fails if its page has become a 404, unless that was accepted (O55)', SLOW, async () => {
  const { fleet, deploy, untilServing } = await openShop([1])
  await using _fleet = fleet
  await deploy('v1', 0)
  expect(await deploy('v2-missing', 1)).toContain(
    'answers 404 in the new release, and 200 in the old one',
  )
  await untilServing('v1')
  await deploy('v3-missing', 0, {}, ['--ignore-errors'])
  await deploy('v4-missing', 0)
})

test(
  'a renamed service gets no traffic until it passes a test request, and is then judged by requests from clients',
  SLOW,
  async () => {
    const { fleet, deploy, untilServing } = await openShop([1, 2])
    await using _fleet = fleet
    await deploy('v1', 0)
    await using load = loadOn(fleet.tier)
    const front = { name: 'front' }
    expect(await deploy('v2-errors', 1, front)).toContain('front: GET / of "*" answers 500')
    {
      await using _visitor = visit(fleet, 'GET', '/cart?key=secret')
      const output = await deploy('v3-bad-cart', 1, front, ['--canary-time', '15s'])
      expect(output).toContain(
        'front: GET /cart answers 500 in the new release, and 200 in the old one',
      )
      expect(output).toContain('for 1 client address')
      expect(output).not.toContain('key=')
    }
    await untilServing('v1')
    await deploy('v4', 0, front)
    await untilServing('v4')
    expect(await verdictOn(fleet.tier, load)).toMatchObject({ lost: 0, doubled: 0 })
  },
)

test(
  "on a single host, errors for one client address don't fail a release, but errors for several addresses do",
  SLOW,
  async () => {
    const { fleet, deploy, untilServing } = await openShop([1])
    await using _fleet = fleet
    const shop = { balancer: { trusted_proxies: ['0.0.0.0/0'] } }
    await deploy('v1', 0, shop)
    {
      await using _attacker = visit(fleet, 'POST', '/cart')
      expect(await deploy('v2-bad-cart', 0, shop)).toContain('for 1 client address: POST /cart (500)')
    }
    await deploy('v3', 0, shop)
    const crowd = ['192.0.2.1', '192.0.2.2', '192.0.2.3']
    await using _old = visit(fleet, 'GET', '/broken', crowd)
    await using _buyers = visit(fleet, 'POST', '/cart', crowd)
    const output = await deploy('v4-bad-cart', 1, shop, UNTIL_FAILURE)
    expect(output).toContain('for 3 client addresses: POST /cart (500). To switch')
    await untilServing('v3')
  },
)

test(
  'a release that responds to its readiness check with 500 fails without advice to raise the timeout',
  SLOW,
  async () => {
    const { fleet, deploy } = await openShop([1])
    await using _fleet = fleet
    const web = { command: 'sh -c "echo the log of web; exec node app.js"', ready: { http: '/' } }
    const output = await deploy('v1-errors', 1, { web })
    expect(output).toContain('the readiness check is failing: GET / answered 500')
    expect(output).toContain('the log of web')
    expect(output).not.toContain('ready.timeout')
  },
)

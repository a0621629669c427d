/** Tests that `muster deploy` lets long uploads and downloads finish (O39). */
import { request } from 'node:http'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { DeployTier } from '../../harness/deploy-tier.ts'
import { askMany } from '../../harness/tier.ts'
import { eventually, until } from '../../harness/wait.ts'

const APP = join(import.meta.dirname, '../../harness/transfer-app.cjs')

/** Starts a request. A POST sends 10 kB every 100 ms until `finish` is called. */
function begin(fleet: DeployTier, method: 'GET' | 'POST', path: string) {
  const outgoing = request(new URL(path, fleet.tier.site), { method, agent: false })
  const state = { sent: 0, result: undefined as string | undefined }
  const send = () => {
    state.sent += 10_000
    outgoing.write(Buffer.alloc(10_000))
  }
  const timer = method === 'POST' ? setInterval(send, 100) : void outgoing.end()
  outgoing.on('error', () => (state.result ??= 'cut off'))
  outgoing.on('close', () => clearInterval(timer))
  outgoing.on('response', response => {
    let last = ''
    response.on('data', chunk => (last = String(chunk)))
    response.on('error', () => undefined)
    response.on('close', () => {
      state.result ??= response.complete && response.statusCode === 200 ? last : 'cut off'
    })
  })
  return {
    state,
    finish() {
      clearInterval(timer)
      outgoing.end()
    },
    [Symbol.dispose]: () => void outgoing.destroy(),
  }
}

async function deployFirst(fleet: DeployTier, stop: object): Promise<void> {
  const web = { command: 'node transfer-app.cjs', domains: '*', ready: { http: '/' }, stop }
  fleet.configure('shop', [1], { web })
  fleet.commit('shop', 'v1', APP)
  expect(await fleet.muster('shop', ['deploy'])).toMatchObject({ status: 0 })
}

test.for([
  ['runs alongside the old one', false],
  ['has to wait for the old one', true],
] as const)(
  'an upload may continue past stop.drain but an event stream is cut off, if the new instance %s',
  { tags: 'slow' },
  async ([, first]) => {
    await using fleet = await DeployTier.open([1])
    await deployFirst(fleet, { drain: '4s', first })
    using upload = begin(fleet, 'POST', '/upload')
    using events = begin(fleet, 'GET', '/events')
    fleet.commit('shop', 'v2', APP)
    const deploy = fleet.start('shop', ['deploy', '--verbose'])
    await until(() => deploy.output.includes('1 upload or download'))
    const sentBefore = upload.state.sent
    await until(() => upload.state.result !== undefined || upload.state.sent > sentBefore + 1_500_000)
    expect(await askMany(fleet.tier.site)).toEqual([first ? 'v1' : 'v2'])

    upload.finish()
    expect(await deploy.exited, deploy.output).toBe(0)
    await eventually(
      () => upload.state.result,
      result => result !== undefined,
    )
    expect(upload.state.result).toBe(String(upload.state.sent))
    expect(deploy.output).not.toMatch(/cut off|did not finish/)
    await until(() => events.state.result === 'cut off')
  },
)

test.for([false, true])(
  'a deploy reports how many transfers it cuts off, and mentions stop.transfers (stop.first: %s)',
  { tags: 'slow' },
  async first => {
    await using fleet = await DeployTier.open([1])
    await deployFirst(fleet, { drain: '4s', transfers: '30s', first })
    using upload = begin(fleet, 'POST', '/upload')
    using download = begin(fleet, 'GET', '/download?seconds=600')
    // A request only counts as a transfer after 3 seconds, and this deploy can finish sooner than that.
    await until(() => upload.state.sent >= 500_000)
    fleet.commit('shop', 'v2', APP)
    const { status, output } = await fleet.muster('shop', ['deploy', '--canary-time', '0'])
    expect(status, output).toBe(0)
    expect(output).toMatch(/2 uploads or downloads.*stop\.transfers/)
    await until(() => upload.state.result === 'cut off' && download.state.result === 'cut off')
  },
)

test("a rollback doesn't wait for a download if that would keep the only server on the bad release", {
  tags: 'slow',
}, async () => {
  await using fleet = await DeployTier.open([1])
  await deployFirst(fleet, { drain: '4s', transfers: '1h', first: true })
  fleet.commit('shop', 'v2', APP)
  expect(await fleet.muster('shop', ['deploy'])).toMatchObject({ status: 0 })
  using download = begin(fleet, 'GET', '/download?seconds=3600')
  const { status, output } = await fleet.muster('shop', ['rollback'])
  expect(status, output).toBe(0)
  expect(output).toContain('stopped with 1 open request')
  expect(download.state.result).toBe('cut off')
  expect(await askMany(fleet.tier.site)).toEqual(['v1'])
})

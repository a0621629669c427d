/** Tests which settings a running agent applies, and which settings only change after a restart. */
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { execFile } from 'node:child_process'
import { expect, test } from 'vitest'
import { members } from '../../harness/members.ts'
import { MUSTER } from '../../harness/programs.ts'
import { sentencesIn, Tier, type TierAgent, untilReady } from '../../harness/tier.ts'
import { eventually } from '../../harness/wait.ts'

function rewrite({ directory }: TierAgent, change: (config: Record<string, unknown>) => void): void {
  const file = join(directory, 'muster.yaml')
  const config = JSON.parse(readFileSync(file, 'utf8')) as Record<string, unknown>
  change(config)
  writeFileSync(file, JSON.stringify(config, undefined, 2))
}

interface Outcome {
  readonly code: number
  readonly stdout: string
}

function muster(agent: TierAgent, ...args: string[]): Promise<Outcome> {
  const argv = [MUSTER, ...args, '--socket', join(agent.directory, 'a.sock')]
  return new Promise(done => {
    execFile(process.execPath, argv, (failure, stdout) =>
      done({ code: failure === null ? 0 : Number(failure.code), stdout }),
    )
  })
}

const roleOf = async (agent: TierAgent, name: string) =>
  (await members(agent)).find(row => row.name === name)?.tags['role']

test.concurrent("removing or adding `balancer` in a running agent's configuration doesn't change the node's role", async () => {
  await using tier = await Tier.open()
  const balancer = tier.balancer({}, { node: {} })
  const web = tier.backend('web-2', 2)
  await untilReady(balancer, ['web-2'])
  const given = (
    JSON.parse(readFileSync(join(balancer.directory, 'muster.yaml'), 'utf8')) as { balancer: object }
  ).balancer
  rewrite(balancer, config => {
    delete config['balancer']
    config['node'] = { name: 'lb', tags: { rack: 'a' } }
  })
  rewrite(web, config => {
    config['balancer'] = given
    config['node'] = { name: 'web-2', tags: { rack: 'b' } }
  })
  await tier.signal('lb', 'HUP')
  await tier.signal('web-2', 'HUP')
  const rows = await eventually(
    () => members(web),
    found => found.every(({ tags }) => tags['rack'] !== undefined),
  )
  expect(rows.map(({ name, tags }) => [name, tags['role']])).toEqual([
    ['lb', 'balancer'],
    ['web-2', undefined],
  ])
  rewrite(balancer, config => {
    config['balancer'] = given
    config['node'] = { name: 'lb', tags: { role: 'edge' } }
  })
  await tier.signal('lb', 'HUP')
  await eventually(
    () => roleOf(web, 'lb'),
    role => role === 'edge',
  )
})

test.concurrent('after SIGHUP, status, doctor and the event log report a broken configuration until it is fixed', async () => {
  await using tier = await Tier.open()
  const agent = tier.muster('solo', 1, {})
  await eventually(
    () => agent.status(),
    status => sentencesIn(status).length === 0,
  )
  const file = join(agent.directory, 'muster.yaml')
  const good = readFileSync(file, 'utf8')
  writeFileSync(file, good.replace('{', '{ "min_srvers": 2,'))
  const read = () => tier.signal('solo', 'HUP')
  await read()
  const said = 'the configuration was not applied; the previous one stays active: '
  const alerts = sentencesIn(
    await eventually(
      () => agent.status(),
      status => sentencesIn(status).length === 1,
    ),
  )
  expect(alerts[0]).toContain(said)
  expect(alerts[0]).toContain('min_srvers')
  const doctor = await muster(agent, 'doctor')
  expect([doctor.code, doctor.stdout]).toEqual([1, expect.stringContaining(said)])
  const { stdout } = await muster(agent, 'history', '--kind', 'command')
  expect(stdout).toMatch(/refused .*apply.*muster\.yaml:1:3: unknown key "min_srvers"/)
  writeFileSync(file, good)
  await read()
  await eventually(
    () => agent.status(),
    status => sentencesIn(status).length === 0,
  )
  expect((await muster(agent, 'doctor')).code).toBe(0)
})

test.concurrent('max_connections and watch can be changed and reverted while the agent runs', async () => {
  await using tier = await Tier.open()
  const balancer = tier.balancer()
  await eventually(
    () => balancer.status(),
    status => status.balancer?.haproxy.state === 'ready',
  )
  const maxconn = () =>
    /^ +maxconn (\d+)$/m.exec(readFileSync(join(balancer.directory, 's/haproxy.cfg'), 'utf8'))?.[1]
  const byDefault = maxconn()
  const set = (more: object) =>
    rewrite(balancer, config => {
      config['balancer'] = { ...(config['balancer'] as object), ...more }
    })
  set({ max_connections: 700, watch: true })
  expect((await muster(balancer, 'plan')).stdout).toContain('because global: maxconn')
  expect(JSON.parse((await muster(balancer, 'apply', '-o', 'json')).stdout).receipt.method).toBe(
    'reload',
  )
  expect(maxconn()).toBe('700')
  expect((await muster(balancer, 'plan')).stdout).toContain('HAProxy already has this configuration')
  await balancer.process.untilOutput('watching the configuration')
  set({ max_connections: 800 })
  await eventually(maxconn, now => now === '800')
  set({ max_connections: undefined, watch: false })
  await eventually(maxconn, now => now === byDefault)
  await balancer.process.untilOutput('no longer watching the configuration')
})

test.concurrent("a service that doesn't become ready is restarted immediately when its configuration is corrected", async () => {
  await using tier = await Tier.open()
  const agent = tier.muster('solo', 1, { services: tier.services('solo', 1) })
  const service = async () => (await agent.status()).services[0]
  await eventually(service, found => found?.state === 'ready')
  const withPort = async (port: string, more: object = {}) => {
    rewrite(agent, config => {
      const { web } = config['services'] as { web: { env: object } }
      config['services'] = { web: { ...web, ...more, env: { ...web.env, PORT: port } } }
    })
    await tier.signal('solo', 'HUP')
  }
  await withPort('3999', { ready: { http: '/', timeout: '10m' } })
  const stuck = await eventually(
    service,
    found => found?.state === 'starting' && found.why?.code === 'probe-failed',
  )
  await withPort('3998')
  const again = await eventually(
    service,
    found => found?.pid !== stuck?.pid && found?.why?.code === 'probe-failed',
  )
  await withPort('3000')
  const mended = await eventually(service, found => found?.state === 'ready')
  expect(mended?.pid).not.toBe(again?.pid)
})

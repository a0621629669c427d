// @module-tag haproxy
import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { type BalancerConfig, startBalancer } from '../../balancer/haproxy/index.ts'
import { silentLog, systemClock, systemRandom } from '../../base/tools/index.ts'
import { type ServiceSpec, startSupervisor, type Supervisor } from '../../host/supervisor/index.ts'
import { loadConfig } from '../../config/index.ts'
import { toBalancerConfig } from './balancer-config.ts'
import { settingsOf } from '../../../test/support/balancer-settings.ts'
import { createHaproxyProcess } from './haproxy-process.ts'

const deps = { clock: systemClock, random: systemRandom, log: silentLog }

test('an agent with a different state directory adopts the running HAProxy instead of starting a second one', async () => {
  const dir = await mkdtemp(join(tmpdir(), 'mah-'))
  const config: BalancerConfig = {
    configPath: join(dir, 'one', 'haproxy.cfg'),
    runDir: join(dir, 'r'),
    ...settingsOf({
      frontends: { www: { bind: `127.0.26.1:${20_000 + (process.pid % 10_000)}`, pool: 'web' } },
      pools: { web: {} },
    }),
    node: { name: 'lb-1', ip: '127.0.26.1' },
  }
  const start = async (stateDir: string, configPath: string) => {
    const supervisor = await startSupervisor({ stateDir, runDir: config.runDir }, deps)
    const haproxyProcess = createHaproxyProcess(supervisor)
    return {
      supervisor,
      balancer: await startBalancer({ ...config, configPath }, { ...deps, haproxyProcess }),
    }
  }
  const first = await start(join(dir, 'one'), config.configPath)
  const [before] = first.supervisor.services()
  await first.balancer.stop({ keepHaproxy: true })
  await first.supervisor.detach()
  const second = await start(join(dir, 'two'), join(dir, 'two', 'haproxy.cfg'))
  await second.balancer.whenIdle()
  expect(second.supervisor.services()).toMatchObject([
    { name: 'haproxy', pid: before?.pid, adopted: true },
  ])
  expect(second.balancer.status().haproxy).toMatchObject({ adopted: true })
  await second.balancer.stop({ keepHaproxy: false })
  await second.supervisor.stop()
  await rm(dir, { recursive: true })
})

test('the agent searches for HAProxy itself unless `balancer.haproxy` is set', async () => {
  const dir = await mkdtemp(join(tmpdir(), 'mah-'))
  const path = join(dir, 'muster.yaml')
  const pathFor = async (yaml: string) => {
    await writeFile(path, yaml)
    const config = loadConfig({ files: [{ kind: 'file', path }] })
    return (
      config.balancer && toBalancerConfig(config, { settings: config.balancer }, '10.0.0.9').haproxy
    )
  }
  expect(await pathFor('balancer: {}')).toBeUndefined()
  expect(await pathFor('balancer: { haproxy: /opt/haproxy }')).toBe('/opt/haproxy')
  await rm(dir, { recursive: true })
})

test('the agent never stops restarting HAProxy, even if its port stays in use', async () => {
  const restarts: unknown[] = []
  const setServices = async (_: string, [spec]: ServiceSpec[]) => void restarts.push(spec?.restart)
  const supervisor = { services: () => [], setServices }
  const spec = {
    name: 'haproxy',
    command: ['haproxy'],
    env: {},
    stopSignal: 'SIGUSR1',
    stopTimeoutMs: 1,
  } as const
  await createHaproxyProcess(supervisor as unknown as Supervisor).start(spec)
  expect(restarts).toMatchObject([{ quarantine_after: 0 }])
})

/** Tests how operators see the number of replicas, and set it manually. */
import { expect, test } from 'vitest'
import { isFault } from '../../../src/base/tools/index.ts'
import { get } from '../../../src/sandbox/drivers/get.ts'
import { LONG_TIMEOUT_CHECK, readyIn, Tier, type TierAgent } from '../../harness/tier.ts'
import { eventually } from '../../harness/wait.ts'
import { type Alert, apiRequest } from '../../../src/cluster/api/index.ts'

/** Starts the host `host-N`, whose service `web` has these settings. */
function startHost(tier: Tier, host: number, web: object): TierAgent {
  const name = `host-${host}`
  const usual = (tier.services(name, host) as { web: { env: object } }).web
  const services = { web: { ...usual, env: { ...usual.env, PORT: undefined }, port: 'auto', ...web } }
  return tier.muster(name, host, { cluster: { join: [tier.gossip(1)] }, services })
}

async function untilSaid(agent: TierAgent, words: string, hosts: number): Promise<void> {
  await eventually(
    () => apiRequest(agent.socket, 'GET /v1/scale', {}),
    ({ scale: [web] }) => web?.hosts.length === hosts && web.sentence.includes(words),
  )
}

const historyOf = async (agent: TierAgent, kind: 'scale' | 'alert') => {
  const page = await apiRequest(agent.socket, 'GET /v1/history', { kind: [kind] })
  return 'records' in page ? page.records : []
}

/** These tests ignore the `host-overloaded` alert, because a busy test machine can trigger it. */
const isAboutCpu = (alert: Alert | undefined) => alert?.labels.reason === 'host-overloaded'

/** Returns the alert records in the agent's history, except for `host-overloaded`. */
async function readAlertHistory(agent: TierAgent) {
  const records = await historyOf(agent, 'alert')
  return records.filter(record => !('alert' in record && isAboutCpu(record.alert)))
}

/** Returns the agent's current warnings and critical alerts, except for `host-overloaded`. */
async function readFaults(agent: TierAgent) {
  const { alerts = [] } = await agent.status()
  return alerts.filter(alert => isFault(alert) && !isAboutCpu(alert))
}

test('muster scale sets the number of replicas for the whole cluster, and status, history and metrics show it', async () => {
  await using tier = await Tier.open()
  const lb = tier.balancer({}, {}, LONG_TIMEOUT_CHECK)
  const host = startHost(tier, 2, { scale: 1 })
  await untilSaid(lb, 'web: 1 replica. The replica count is fixed.', 1)

  expect(await tier.ask(lb, 'scale', 'web', '2')).toContain('web: 2 replicas. Set manually')

  expect(await readyIn(lb)).toHaveLength(2)
  expect(await tier.ask(host, 'status')).toContain('To undo: muster scale web --auto.\n  2 on host-2')
  expect(await tier.ask(lb, 'history', 'web')).toMatch(
    /scale web 2[\s\S]*web: 1 → 2 replicas +Set manually/,
  )
  await eventually(
    () => tier.exec('curl', '-s', '--unix-socket', lb.socket, 'http://localhost/metrics'),
    metrics => metrics.includes('muster_host_replicas{service="web",host="host-2"} 2'),
  )
  await expect(tier.ask(host, 'scale', 'web', '0')).rejects.toThrow(/exit code 4\n.*0 --force/)
  await expect(tier.ask(host, 'scale', 'wbe', '2')).rejects.toThrow(/`scale` setting for "wbe".*web/)
  expect(await tier.ask(host, 'scale', 'web', '--auto')).toContain(
    'web: 1 replica. The replica count is fixed.',
  )
})

test('a host without a replica raises no alert, and the status reports a lost host', {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  const lb = tier.balancer({}, {}, LONG_TIMEOUT_CHECK)
  const web = { scale: 1 }
  const first = startHost(tier, 2, web)
  await untilSaid(lb, 'web: 1 replica.', 1)
  const idle = startHost(tier, 3, web)
  await untilSaid(idle, 'web: 1 replica.', 2)
  await eventually(
    () => tier.ask(lb, 'doctor'),
    text => text.includes('no problems'),
  )
  const alertsBefore = (await readAlertHistory(lb)).length

  expect(await tier.ask(idle, 'why', 'web')).toMatch(
    /^web: 1 replica\. [\s\S]*1 on host-2, none on host-3/,
  )
  expect(await tier.ask(lb, 'why', 'host-3')).toMatch(
    /^host-3 is alive, but currently has no replica of web/,
  )
  await tier.ask(idle, 'logs', 'web')
  await tier.ask(lb, 'scale', 'web', '4')
  await tier.ask(lb, 'scale', 'web', '2')

  await eventually(
    () => tier.ask(lb, 'status'),
    text => text.includes('1 on host-2, 1 on host-3'),
  )
  expect((await readAlertHistory(lb)).slice(alertsBefore)).toEqual([])
  const { services } = await first.status()
  await tier.signal('host-2', 'KILL')
  // The replica may have been drained and stopped already.
  for (const { pid = 0 } of services) await tier.signal(pid, 'KILL').catch(() => undefined)
  await eventually(
    () => tier.ask(lb, 'status'),
    text => text.includes('2 on host-3, none on host-2 (lost)'),
  )
})

test("muster scale explains why if the hosts can't start the requested number of replicas", {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  const lb = tier.balancer({}, {}, LONG_TIMEOUT_CHECK)
  const scale = { min: 2, max: 2, max_per_host: 2 }
  startHost(tier, 2, { scale })
  startHost(tier, 3, { scale, command: 'echo Error: no such library; exit 1' })
  await untilSaid(lb, 'web: 2 replicas.', 2)

  await expect(tier.ask(lb, 'scale', 'web', '3')).rejects.toThrow(
    /exit code 1\n[\s\S]*keep failing on host-3: .*no such library[\s\S]*web has 2 of 3 replicas: .*host-2 \(at its limit\)/,
  )
})

test('a pool that is scaled to zero raises no alert, and neither does the request that wakes it', {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  const lb = tier.balancer({}, {}, LONG_TIMEOUT_CHECK)
  const host = startHost(tier, 2, { scale: { min: 0, max: 2, down_after: '5s' } })
  const untilAsleep = async () => {
    await untilSaid(host, 'web: 0 replicas (0 to 2). There were no recent requests', 1)
    await eventually(
      () => tier.ask(lb, 'status'),
      text => text.includes('web: 0 replicas') && text.includes('none on host-2'),
    )
  }
  await untilAsleep()
  const alertsBefore = (await readAlertHistory(lb)).length

  await get(tier.site)

  await untilSaid(host, 'web: 1 replica (0 to 2).', 1)
  await untilAsleep()
  expect(await readFaults(lb)).toEqual([])
  expect((await readAlertHistory(lb)).slice(alertsBefore)).toEqual([])
  expect((await historyOf(lb, 'scale')).slice(-2)).toMatchObject([{ after: 1 }, { after: 0 }])
})

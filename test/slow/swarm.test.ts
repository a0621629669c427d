/**
 * Tests a load balancer in front of a real Swarm of two Docker hosts, under load. The individual cases
 * are in `swarm-api.test.ts`.
 */
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { MANAGER, openSwarmHosts, OVERLAY, Swarm, WORKER } from '../harness/swarm.ts'
import {
  sentencesIn,
  askMany,
  loadOn,
  LONG_TIMEOUT_CHECK,
  readyIn,
  Tier,
  verdictOn,
} from '../harness/tier.ts'
import { eventually } from '../harness/wait.ts'
import { type RegistryRig, registryConformance, untilAlert } from '../support/registry-conformance.ts'

/**
 * The options that the manual recommends. On an overlay network, a task gets its SIGTERM 2 s later than
 * it otherwise would.
 */
const AS_DOCUMENTED = ['--publish=mode=host,target=3000', `--network=${OVERLAY}`]

registryConformance('Swarm', tier => openRig(new Swarm(tier), tier), { hosts: openSwarmHosts })

test('rolling updates with start-first and with stop-first lose no request', async () => {
  await using tier = await Tier.open(await openSwarmHosts())
  const swarm = new Swarm(tier)
  await swarm.start()
  await swarm.createService('web', '--replicas=4', '--update-parallelism=2', ...AS_DOCUMENTED)
  const balancer = startBalancer(swarm, tier)
  const untilAllAre = (name: string) =>
    eventually(
      async () => [(await readyIn(balancer)).length, ...(await askMany(tier.site))].join(),
      seen => seen === `4,${name}`,
    )
  await untilAllAre('task')
  const load = loadOn(tier)
  for (const order of ['start-first', 'stop-first']) {
    swarm.nameNextTasks(order)
    await swarm.docker(`service update --detach --force --update-order=${order} web`)
    await untilAllAre(order)
  }
  expect(await verdictOn(tier, load)).toMatchObject({ lost: 0, doubled: 0, unknown: 0 })
  const status = await balancer.status()
  expect(status.balancer?.haproxy.reloads).toBe(0)
  expect(sentencesIn(status).filter(alert => alert.includes('Swarm'))).toEqual([])
})

test('rising and falling traffic raises and lowers the number of replicas, and no request is lost', async () => {
  await using tier = await Tier.open(await openSwarmHosts())
  const swarm = new Swarm(tier)
  tier.webapp = join(import.meta.dirname, '../fixtures/scaling/waiting-app.mjs')
  await swarm.start()
  await swarm.createService('web', ...AS_DOCUMENTED)
  const scale = { min: 1, max: 4, down_after: '10s' }
  const balancer = startBalancer(swarm, tier, { scale, max_connections: 4 })
  const untilReplicas = (wanted: number) =>
    eventually(
      async () => [await swarm.docker('service ls --format={{.Replicas}}'), await readyIn(balancer)],
      ([replicas, ready]) => replicas === `${wanted}/${wanted}` && ready?.length === wanted,
      1_000,
    )
  await untilReplicas(1)
  const load = loadOn(tier, { ratePerSecond: 5, timeoutMs: 60_000 })
  // wrk's clients wait for each response, so requests don't pile up while the new replicas start.
  const crowd = tier.spawn(['wrk', '-t1', '-c24', '-d3m', '-H', 'x-ledger-id: 1', tier.site])
  await untilReplicas(4)
  await crowd.killAndWait('SIGKILL')
  await untilReplicas(1)
  expect(await verdictOn(tier, load)).toMatchObject({ lost: 0, doubled: 0, unknown: 0 })

  await swarm.docker('service rm web')
  await untilAlert(balancer, /Swarm has no service named web/)
  expect(await readyIn(balancer)).toEqual([])
})

test("labels that are set on a Swarm service raise an alert, and requests for its domain don't reach another site", async () => {
  await using tier = await Tier.open(await openSwarmHosts())
  const swarm = new Swarm(tier)
  await swarm.start()
  await swarm.createService('kiosk', '--replicas=0', '--label=muster.host=kiosk.test')
  const docker = { socket: swarm.engines.socketOf(MANAGER), discover: true }
  const balancer = tier.balancer({}, { docker, services: tier.services('lb', 1) })
  await untilAlert(
    balancer,
    /kiosk on lb gets no requests for kiosk.test: the labels are on the Swarm service/,
  )
  const statusOf = (host: string) =>
    tier.exec('curl', '-so/dev/null', '-w%{http_code}', `-Hhost:${host}`, tier.site).catch(String)
  await eventually(
    async () => [await statusOf('other.test'), await statusOf('kiosk.test')].join(),
    statuses => statuses === '200,503',
  )
  await swarm.docker('service rm kiosk')
  await eventually(
    async () => sentencesIn(await balancer.status()),
    alerts => !alerts.some(alert => alert.includes('kiosk')),
  )
})

function startBalancer(swarm: Swarm, tier: Tier, more: object = {}) {
  const providers = { swarm: { address: swarm.addressOf(MANAGER) } }
  return tier.balancer({}, { providers }, undefined, {
    pools: { web: { check: LONG_TIMEOUT_CHECK, from: { swarm: 'web' }, ...more } },
  })
}

/**
 * Sets up the Swarm for the registry conformance tests. Swarm can't stop a particular task, but it can
 * drain a node, so web-2 runs alone on the manager.
 */
async function openRig(swarm: Swarm, tier: Tier): Promise<RegistryRig> {
  await swarm.start()
  const manager = await swarm.nodeId(MANAGER)
  const publishedOn = async (host: number) => {
    const ports = await swarm.engines.docker(host, 'ps', '--format={{.Ports}}')
    return [...ports.matchAll(/0\.0\.0\.0:(\d+)->/g)].map(([, port]) => `${tier.ip(host)}:${port}`)
  }
  await swarm.docker(`node update --availability=pause ${await swarm.nodeId(WORKER)}`)
  return {
    from: { swarm: 'web' },
    providers: { swarm: { address: swarm.addressOf(MANAGER) } },
    async add(number) {
      const isFirst = number === 2 || number === 5
      const host = isFirst ? MANAGER : WORKER
      const before = await publishedOn(host)
      swarm.nameNextTasks(`web-${number}`)
      if (isFirst) await swarm.createService('web', '--replicas-max-per-node=2', ...AS_DOCUMENTED)
      else {
        await swarm.docker(`node update --availability=pause ${manager}`)
        await swarm.docker(`node update --availability=active ${await swarm.nodeId(WORKER)}`)
        await swarm.docker(`service scale --detach web=${number - 1}`)
      }
      const isNew = (address: string) => !before.includes(address)
      const address = await eventually(async () => (await publishedOn(host)).find(isNew), Boolean)
      // Once the task responds, it has read its name.
      await eventually(() => askMany(`http://${address}/`, 1), Boolean)
      return address as string
    },
    // The worker already has its maximum number of replicas, so no other task replaces the drained one.
    remove: async () => {
      await swarm.docker(`node update --availability=drain ${manager}`)
    },
    stop: async () => undefined,
    kill: () => swarm.engines.kill(MANAGER),
    startEmpty: () => swarm.startEmpty(),
  }
}

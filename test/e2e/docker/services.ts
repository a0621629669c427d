/** Tests containers that the agent runs as services, on a real Docker daemon. */
import { execFileSync } from 'node:child_process'
import { readFileSync, writeFileSync } from 'node:fs'
import { dirname, join, resolve } from 'node:path'
import { expect, test } from 'vitest'
import { docker } from './engine.ts'
import { IMAGE } from '../../harness/docker-engine.ts'
import type { LoadGenerator } from '../../../src/load/index.ts'
import { openLoopback, type TierHosts } from '../../harness/namespaces.ts'
import { WEBAPP } from '../../harness/programs.ts'
import { migrationText, runDeploy } from '../../harness/releases.ts'
import {
  loadOn,
  LONG_TIMEOUT_CHECK,
  Tier,
  type TierAgent,
  untilReady,
  verdictOn,
} from '../../harness/tier.ts'
import { eventually } from '../../harness/wait.ts'
import { apiRequest } from '../../../src/cluster/api/index.ts'

/** Starts an agent that runs the sample application in a container, using this machine's Node. */
function hostOf(tier: Tier, more: object): TierAgent {
  const { web } = tier.services('web-2', 2) as { web: { env: Record<string, string> } }
  const { PORT: _, ...env } = web.env
  const node = process.execPath.startsWith('/usr/') ? [] : [process.execPath]
  const folders = ['/usr', '/lib', '/lib64', ...node, resolve(dirname(WEBAPP), '..')].map(
    path => `${path}:${path}:ro`,
  )
  const volumes = [...folders, `${tier.directory}:${tier.directory}`] // for the ledger of POSTs
  const service = { ...web, image: IMAGE, env: { ...env, HOST: '0.0.0.0' }, volumes, ...more }
  return tier.muster('web-2', 2, {
    cluster: { join: [tier.gossip(1)] },
    docker: { socket: docker.socket },
    services: { web: service },
  })
}

const NET = '10.99.7'
/**
 * Returns the PID of each container's main process. Unlike a container's ID, it changes on a restart.
 */
const containers = () =>
  docker.docker(`ps -q | xargs -r docker inspect -f '{{.State.Pid}}'`).split('\n').filter(Boolean)

/**
 * Gives the hosts addresses outside 127.0.0.0/8, because ports that are published on those addresses
 * stop working when Docker exits.
 */
async function hosts(): Promise<TierHosts> {
  for (const host of [1, 2]) execFileSync('ip', ['addr', 'replace', `${NET}.${host}/32`, 'dev', 'lo'])
  return await openLoopback(NET)
}

async function expectNothingLost(tier: Tier, load: LoadGenerator): Promise<void> {
  const { lost, doubled, unknown, failures } = await verdictOn(tier, load)
  const none = { lost: 0, doubled: 0, unknown: 0, failures: [] }
  expect({ lost, doubled, unknown, failures }).toEqual(none)
}

test("a site's only container loses no request when it is replaced, or when Docker hangs while the agent starts", {
  tags: 'slow',
}, async () => {
  // On a busy machine, Docker can take longer than the default of 10 s to replace a container.
  const hold = { time: '29s' }
  await using tier = await Tier.open()
  const balancer = tier.balancer({}, {}, {}, { pools: { web: { check: LONG_TIMEOUT_CHECK, hold } } })
  const web = hostOf(tier, { ready: {}, healthcheck: { test: 'nc 127.0.0.1 3000 -e sleep 0' } })
  await untilReady(balancer, ['web-2'])
  await using load = loadOn(tier, { rates: { post: 50 }, timeoutMs: 40_000 })
  await tier.ask(web, 'restart', 'web')
  const before = await eventually(containers, ids => ids.length === 1)

  const { services } = await apiRequest(web.socket, 'GET /v1/host')
  expect(services).toContainEqual(expect.objectContaining({ name: 'web', version: `${IMAGE}:latest` }))

  await tier.ask(web, 'handover')
  await web.process.exited
  docker.kill('SIGSTOP')
  const next = tier.startAgain('web-2', 2)
  const status = await eventually(() => next.status(), Boolean).finally(() => docker.kill('SIGCONT'))
  expect(status.services).toContainEqual(expect.objectContaining({ state: 'ready', restarts: 0 }))
  await expectNothingLost(tier, load)
  expect(containers()).toEqual(before)
})

test('containers are replaced without losing a request, even after Docker restarts', async () => {
  await using tier = await Tier.open(await hosts())
  const balancer = tier.balancer({}, {}, LONG_TIMEOUT_CHECK)
  const web = hostOf(tier, { scale: { per_host: 2 } })
  const untilServers = (count: number) =>
    eventually(
      () => balancer.status(),
      status =>
        status.balancer?.pools[0]?.servers.filter(server => server.state === 'ready').length === count,
    )
  await untilServers(2)
  await using load = loadOn(tier, { rates: { post: 50 } })
  const before = containers()
  await tier.ask(web, 'restart', 'web')
  await untilServers(2)
  const after = await eventually(containers, ids => ids.length === 2)
  expect(after.filter(id => before.includes(id))).toEqual([])
  await expectNothingLost(tier, load)

  // While Docker starts, its published ports refuse connections for a moment. See docs/guides/containers.md.
  docker.kill('SIGKILL')
  await docker.start()
  await untilServers(2)
  await using laterLoad = loadOn(tier, { rates: { post: 50 } })
  await tier.ask(web, 'restart', 'web.2') // now only `web` serves, until the new one is ready
  await expectNothingLost(tier, laterLoad)
  expect(containers()).toContain(after.find(id => containers().includes(id)))
})

test('a service that lacks its image, memory or a free port reports the problem, and starts once it is fixed', {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  docker.docker(`run -d --init --name holder -p 127.0.0.1:3999:80 ${IMAGE} sleep 600`)
  const service = { image: IMAGE, command: ['sleep', '600'] }
  const agent = tier.muster('a', 1, {
    docker: { socket: docker.socket },
    services: {
      missing: { ...service, image: 'localhost:1/nothing' },
      hungry: { ...service, command: ['tail', '/dev/zero'], mem_limit: '16m' },
      taken: { ...service, ports: ['127.0.0.1:3999:80'] },
      well: service,
    },
  })
  const reasonsOf = async () => {
    const { services } = await agent.status()
    return Object.fromEntries(services.map(({ name, state, reason }) => [name, reason ?? state]))
  }
  const wanted = {
    missing: /localhost:1\/nothing/,
    hungry: /more memory than `mem_limit` allows/,
    taken: /port.*3999|3999.* is already allocated/,
    well: /^ready$/,
  }
  // The services keep restarting, so they don't all show their reasons at the same time.
  for (const [name, reason] of Object.entries(wanted))
    await eventually(reasonsOf, reasons => reason.test(reasons[name] ?? ''))
  docker.docker('rm -f holder')
  docker.docker(`tag ${IMAGE} localhost:1/nothing`)
  const repaired = ['missing', 'taken']
  await eventually(
    () => agent.status(),
    ({ services }) =>
      services.every(({ name, state }) => state === 'ready' || !repaired.includes(name)),
  )
  // If someone removes a container, the agent starts a new one.
  const [removed = ''] = docker.docker('ps -q --filter label=muster.service=well').split('\n')
  docker.docker(`rm -f ${removed}`)
  await eventually(
    () => docker.docker('ps -q --filter label=muster.service=well'),
    id => id !== '' && id !== removed,
  )
  await tier.signal('a', 'TERM')
  await agent.process.exited
  expect(containers()).toEqual([])
})

test('muster plan says whether the old container stops before the new one starts', {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  const service = { image: IMAGE, command: ['sleep', '60'], pool: 'web', port: 80 }
  const services = {
    free: service,
    data: { ...service, volumes: ['data:/data'] },
    fixed: { ...service, ports: ['3998:80'] },
    second: { ...service, ports: ['3997:81'] },
    worker: { image: IMAGE, command: service.command },
  }
  const agent = tier.muster('a', 1, { docker: { socket: docker.socket }, services })
  await eventually(() => agent.status(), Boolean)
  const file = join(agent.directory, 'muster.yaml')
  writeFileSync(file, readFileSync(file, 'utf8').replaceAll(IMAGE, 'next'))
  const plan = await tier.ask(agent, 'plan')
  expect(plan).toMatch(/free: replaced.*the new instance starts first/)
  expect(plan).toMatch(/data: replaced.*stops first: two instances cannot share a volume/)
  expect(plan).toMatch(/worker: replaced.*the new instance starts first/)
  expect(plan).toMatch(/second: replaced.*stops first: its port is fixed/)
  expect(plan).toMatch(/fixed: replaced.*stops first: its port is fixed/)
  await tier.signal('a', 'TERM')
  await agent.process.exited
})

test('with pull_policy always, a registry outage blocks a new version, but does not stop the host from starting', {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  const image = 'localhost:1/worker'
  docker.docker(`tag ${IMAGE} ${image}`)
  const worker = { image, command: ['sleep', '60'], pull_policy: 'always' }
  const agent = tier.muster('a', 1, { docker: { socket: docker.socket }, services: { worker } })
  await eventually(
    () => agent.status(),
    ({ services }) => services[0]?.state === 'ready',
  )
  const [old] = containers()
  await expect(tier.ask(agent, 'restart', 'worker')).rejects.toThrow(`cannot pull the image ${image}`)
  expect(containers()).toEqual([old])

  const file = join(agent.directory, 'muster.yaml')
  writeFileSync(file, readFileSync(file, 'utf8').replace('always', 'missing'))
  await tier.ask(agent, 'apply')
  await eventually(containers, ids => ids.length === 1 && ids[0] !== old)
  await tier.signal('a', 'TERM')
  await agent.process.exited
})

test('a container service runs its migration in a separate container, alongside the instance and without its port', {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  const web = {
    image: IMAGE,
    command: 'sleep 600',
    ports: [`${tier.ip(2)}:3000:3000`],
    pre_deploy: ['sh', '-c', 'echo migrating; exit $STATUS'],
  }
  const agent = tier.muster('web-2', 2, { docker: { socket: docker.socket } })
  const deploy = (env: object) => runDeploy([agent], () => ({ shop_web: { ...web, env } }))
  expect((await deploy({ STATUS: '0' })).end).toBe('done')
  const before = await agent.status()

  expect(migrationText(await deploy({ STATUS: '3' }))).toMatch(/migrating\nexit status 3/)
  expect((await agent.status()).services[0]?.pid).toBe(before.services[0]?.pid)
  expect(migrationText(await deploy({ STATUS: '0', MORE: '1' }))).toBe('migrating\nexit status 0')
  await tier.signal('web-2', 'TERM')
  await agent.process.exited
  await eventually(
    () => docker.docker('ps -aq --filter name=web.predeploy').trim(),
    ids => ids === '',
  )
})

test('a scheduled container that exits while no agent is running keeps its output and its exit status', {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  const command = [
    'sh',
    '-c',
    'echo begun; while [ ! -e /shared/go ]; do sleep 0.1; done; echo no bucket; exit 3',
  ]
  const backup = {
    image: IMAGE,
    command,
    volumes: [`${tier.directory}:/shared`],
    schedule: '0 0 29 2 *',
  }
  let agent = tier.muster('web-2', 2, { docker: { socket: docker.socket }, services: { backup } })
  await eventually(() => apiRequest(agent.socket, 'POST /internal/run', { service: 'backup' }), Boolean)
  await eventually(() => readFileSync(join(agent.directory, 's/services/backup.run.json')), Boolean)
  await tier.signal('web-2', 'KILL')
  await agent.process.exited
  writeFileSync(join(tier.directory, 'go'), '')
  await eventually(
    () => docker.docker('ps -q --filter name=backup.run').trim(),
    ids => ids === '',
  )

  agent = tier.startAgain('web-2', 2)
  await eventually(
    () => agent.status(),
    ({ schedules }) => schedules?.[0]?.last?.exitStatus === 3,
  )
  expect(await tier.ask(agent, 'logs', 'backup')).toMatch(/begun\n.*no bucket$/)
  const byHand = ['env', `MUSTER_API_SOCKET=${agent.socket}`, tier.node, tier.program, 'run', 'backup']
  await expect(tier.exec(...byHand)).rejects.toThrow(/exit code 3/)
  await eventually(
    () => docker.docker('ps -aq --filter name=backup.run').trim(),
    ids => ids === '',
  )
})

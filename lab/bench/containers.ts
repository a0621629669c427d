/** Services in containers beside the same services as processes, on one host with a balancer. */
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { apiRequest } from '../../src/api/index.ts'
import { IMAGE, TestEngine } from '../harness/docker-engine.ts'
import { get } from '../harness/get.ts'
import { MUSTER } from '../harness/programs.ts'
import { TestProcess } from '../harness/test-process.ts'
import { eventually } from '../harness/wait.ts'
import type { Bench } from './bench.ts'
import { statusMib } from './processor.ts'
import { head, row } from './table.ts'

const CRASHES = 15
const CONTAINERS = 50
/** Tells when it listens, and when its first request comes that is not a check. */
const APP = `const say = what => require('fs').appendFileSync(process.env.TIMES, what + ' ' + (performance.timeOrigin + performance.now()) + '\\n')
let first = true
require('http').createServer((request, answer) => {
  if (request.url !== '/check' && first) { first = false; say('served') }
  answer.end()
}).listen(process.env.PORT, process.env.HOST, () => say('listening'))`
const FOLDERS = ['/usr', '/lib', '/lib64'].map(path => `${path}:${path}:ro`)

interface Costs {
  readonly crash: number[]
  readonly entry: number[]
}

export async function containersTable(bench: Bench): Promise<void> {
  await using docker = await TestEngine.start()
  bench.note(`a service crashes ${CRASHES} times, as a process`)
  const theirs = await costsOf(bench, docker, { env: { HOST: '127.0.0.1' }, port: 'auto' })
  bench.note(`a service crashes ${CRASHES} times, in a container`)
  const volumes = [...FOLDERS, `${bench.directory}:${bench.directory}`]
  const ours = await costsOf(bench, docker, { image: IMAGE, env: {}, port: 3000, volumes })
  bench.each('containers', ours)
  bench.each('processes', theirs)
  console.log(head('milliseconds, medians', 'processes'))
  console.log(row(`kill -9 to out of traffic (n=${CRASHES})`, ours.crash, theirs.crash, 1))
  console.log(row('listening to first request', ours.entry, theirs.entry, 1))
  bench.note(`an agent with ${CONTAINERS} containers`)
  const [empty, full] = [
    await memoryWith(bench, docker, 0),
    await memoryWith(bench, docker, CONTAINERS),
  ]
  console.log(head(`an agent with ${CONTAINERS} containers`, 'without'))
  console.log(row('resident memory, anonymous, MiB', [full], [empty], 1))
}

async function costsOf(
  bench: Bench,
  docker: TestEngine,
  more: { readonly env: object; readonly [key: string]: unknown },
): Promise<Costs> {
  const times = join(bench.directory, 'times')
  const env = { ...more.env, TIMES: times }
  const command = [process.execPath, '-e', APP]
  const web = {
    command,
    pool: 'web',
    ready: { http: '/check' },
    restart: { max: '100ms' },
    ...more,
    env,
  }
  await using host = await startHost(bench, docker, { web })
  const costs: Costs = { crash: [], entry: [] }
  for (let crashes = 0; crashes < CRASHES; crashes++) {
    const pid = await host.untilServing()
    writeFileSync(times, '')
    const killedAtMs = performance.now()
    process.kill(pid, 'SIGKILL')
    await host.untilOut()
    costs.crash.push(performance.now() - killedAtMs)
    const timeOf = (what: string) =>
      Number(new RegExp(`^${what} (.+)$`, 'm').exec(readFileSync(times, 'utf8'))?.[1])
    await eventually(
      async () => {
        await get('http://127.0.0.1:8080/')
        return timeOf('served')
      },
      servedAtMs => servedAtMs > 0,
      1,
    )
    costs.entry.push(timeOf('served') - timeOf('listening'))
  }
  return costs
}

async function memoryWith(bench: Bench, docker: TestEngine, count: number): Promise<number> {
  const sleeper = { image: IMAGE, command: ['sleep', '600'], replicas: count }
  await using host = await startHost(bench, docker, count === 0 ? {} : { sleeper })
  await eventually(
    () => host.status(),
    ({ services }) => services.filter(({ state }) => state === 'ready').length >= count,
  )
  await new Promise(passed => setTimeout(passed, 35_000)) // Node shrinks its heap after 30 s
  return statusMib(host.pid, 'RssAnon')
}

/** An agent that is a balancer and runs services. */
async function startHost(bench: Bench, docker: TestEngine, services: object) {
  const path = (name: string) => join(bench.directory, name)
  const socket = path('agent.sock')
  const config = {
    services,
    state_dir: path('state'),
    run_dir: path('run'),
    api: { socket },
    cluster: { bind: '127.0.0.1:7946', rpc: false },
    docker: { socket: docker.socket },
    balancer: { frontends: { http: { bind: '127.0.0.1:8080', pool: 'web' } }, pools: { web: {} } },
  }
  writeFileSync(path('muster.yaml'), JSON.stringify(config))
  const agent = new TestProcess([process.execPath, MUSTER, 'agent', '-f', path('muster.yaml')])
  const status = () => apiRequest(socket, 'GET /v1/status')
  const isServing = async () =>
    (await status()).balancer?.pools[0]?.servers.some(({ state }) => state === 'ready') === true
  await eventually(status, ({ balancer }) => balancer?.haproxy.state === 'ready')
  return {
    status,
    pid: agent.child.pid as number,
    untilOut: () => eventually(isServing, serving => !serving, 0),
    async untilServing(): Promise<number> {
      await eventually(isServing, serving => serving)
      const { services: running } = await status()
      return running.find(({ name }) => name === 'web')?.pid as number
    },
    [Symbol.asyncDispose]: () => agent.end('SIGTERM').then(() => docker.removeContainers()),
  }
}

/**
 * Tests that a service that uses up all memory, floods its log or crashes in a loop harms only itself.
 */
import { existsSync, mkdirSync, readFileSync, rmdirSync, statSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { MUSTER } from '../../harness/programs.ts'
import { loadOn, Tier, untilReady } from '../../harness/tier.ts'
import { eventually, until } from '../../harness/wait.ts'

/**
 * The test's memory cgroup, or undefined without cgroup v1. Only v1 allows a cgroup that contains
 * processes to have child cgroups with limits.
 */
const [, OWN_CGROUP] = /^\d+:memory:(.*)$/m.exec(readFileSync('/proc/self/cgroup', 'utf8')) ?? []
const CAN_LIMIT = OWN_CGROUP !== undefined && process.getuid?.() === 0

/**
 * Creates a cgroup with a memory limit, and returns the path of a script that runs Node.js in that
 * cgroup.
 */
function limitedNode(tier: Tier, bytes: number): string {
  const cgroup = `/sys/fs/cgroup/memory${OWN_CGROUP}/muster-test-${process.pid}`
  mkdirSync(cgroup)
  onTestFinished(async () => {
    await until(() => readFileSync(`${cgroup}/tasks`, 'utf8') === '')
    rmdirSync(cgroup)
  })
  writeFileSync(`${cgroup}/memory.limit_in_bytes`, String(bytes))
  const program = join(tier.directory, 'limited-node')
  const script = `#!/bin/sh\necho 0 >${cgroup}/cgroup.procs && exec ${process.execPath} "$@"\n`
  writeFileSync(program, script, { mode: 0o755 })
  return program
}

/**
 * A server whose single process uses more than 100 MB, which makes it the largest process on its host.
 */
const NEIGHBOUR = `
globalThis.kept = Buffer.alloc(1e8, 1)
http.createServer((request, response) => request.resume().on('end', () => response.end('good')))
  .listen(process.env.PORT, process.env.HOST)`
/**
 * Waits for the file `$0` to appear, then forks 20 workers of 40 MB each, as php-fpm does in a traffic
 * surge. Each worker detaches as a daemon.
 */
const SURGE = `
until rm "$0" 2>/dev/null; do sleep 0.1; done
for worker in $(seq 20); do
  setsid -f perl -e 'vec($kept, 4e7, 8) = 1; sleep 100'
  sleep 0.3
done
exec sleep 100`

test.runIf(CAN_LIMIT)(
  'a service whose workers use up all memory is killed, reported and restarted, and its larger neighbor loses no request',
  { tags: 'slow' },
  async () => {
    await using tier = await Tier.open()
    const balancer = tier.balancer()
    tier.node = limitedNode(tier, 600 * 2 ** 20)
    const trigger = join(tier.directory, 'surge')
    const services = {
      web: {
        command: [process.execPath, '-e', NEIGHBOUR],
        env: { HOST: tier.ip(2) },
        pool: 'web',
        port: 3000,
      },
      shop: { command: ['sh', '-c', SURGE, trigger] },
    }
    const host = tier.muster('host-2', 2, { cluster: { join: [tier.gossip(1)] }, services })
    await untilReady(balancer, ['host-2'])
    await using load = loadOn(tier, { ratePerSecond: 20, echo: false })
    for (const round of [1, 2]) {
      writeFileSync(trigger, '')
      const { services: all } = await eventually(
        () => host.status(),
        ({ services }) =>
          services.some(({ state, restarts }) => state === 'ready' && restarts === round),
      )
      expect(Object.fromEntries(all.map(({ name, restarts }) => [name, restarts]))).toEqual({
        web: 0,
        shop: round,
      })
    }
    const { alerts } = await host.status()
    expect(alerts).toContainEqual(
      expect.objectContaining({ severity: 'warning', summary: 'shop ran out of memory on host-2' }),
    )
    expect(await load.stop()).toMatchObject({ lost: 0 })
  },
)

test('the OOM killer picks a muster run command first, then services and hooks, and the agent and HAProxy last', async () => {
  await using tier = await Tier.open()
  const noting = (name: string) => `cat /proc/self/oom_score_adj >${join(tier.directory, name)}`
  const services = { jobs: { command: `${noting('service')}; exec sleep 100` } }
  const agent = tier.balancer({}, { services, event_handlers: [`member-join=${noting('hook')}`] })
  const scoreIn = async (name: string) => {
    const path = join(tier.directory, name)
    await until(() => existsSync(path) && statSync(path).size > 0)
    return Number(readFileSync(path, 'utf8'))
  }
  const { services: all } = await eventually(
    () => agent.status(),
    ({ services }) => services.length === 2 && services.every(({ state }) => state === 'ready'),
  )
  const haproxy = all.find(({ name }) => name !== 'jobs')?.pid
  const own = Number(readFileSync('/proc/self/oom_score_adj', 'utf8'))
  await tier.exec(
    'env',
    `MUSTER_API_SOCKET=${agent.socket}`,
    process.execPath,
    MUSTER,
    'run',
    'jobs',
    '--',
    'sh',
    '-c',
    noting('run'),
  )
  expect(await Promise.all(['run', 'service', 'hook'].map(scoreIn))).toEqual(
    [1_000, 700, 700].map(score => Math.max(score, own)),
  )
  expect(Number(await tier.exec('cat', `/proc/${haproxy}/oom_score_adj`))).toBe(own)
})

test("a noisy service gets a limited share of the agent's log, omitted lines are counted, and muster logs still has them", async () => {
  await using tier = await Tier.open()
  const services = {
    loud: { command: "seq -f 'loud %090g' 30000; exec sleep 100" },
    quiet: { command: "trap 'echo last words; exit' TERM; sleep 100 & wait" },
  }
  const host = tier.muster('host-2', 2, { services })
  await eventually(
    () => tier.ask(host, 'logs', 'loud', '-n', '1'),
    output => output.endsWith('30000'),
  )
  await tier.signal('host-2', 'TERM')
  await host.process.exited
  const { output } = host.process
  const [, missing] = /service loud: .*omitted.* count=(\d+)/.exec(output) ?? []
  expect(Number(missing)).toBeGreaterThan(10_000)
  expect(output).toContain('service quiet: last words')
})

test("a crash loop gets a limited share of the agent's log and of the history", {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  const host = tier.muster('host-2', 2, {
    services: { broken: { command: ['false'], restart: { min: '1ms', max: '1ms' } } },
  })
  await eventually(
    () => host.status(),
    ({ services }) => (services[0]?.restarts ?? 0) >= 50,
  )
  await tier.signal('host-2', 'TERM')
  await host.process.exited
  expect(host.process.output.match(/a service failed/g)).toHaveLength(21)
  const history = await tier.exec('sh', '-c', `cat ${host.directory}/s/event-log/*`)
  expect(history).toContain('broken is restarting too often')
})

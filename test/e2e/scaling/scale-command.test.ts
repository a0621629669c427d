/**
 * Tests `balancer.pools.web.scale.command` with a shell script that starts and stops real agents, each
 * of which runs one server.
 */
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { MUSTER } from '../../harness/programs.ts'
import {
  sentencesIn,
  ask,
  linesOf,
  loadOn,
  LONG_TIMEOUT_CHECK,
  readyIn,
  CLUSTER_KEY,
  Tier,
  type TierAgent,
  untilReady,
  verdictOn,
} from '../../harness/tier.ts'
import { eventually, until } from '../../harness/wait.ts'
import { apiRequest } from '../../../src/cluster/api/index.ts'
import { recordTags } from '../../simulator/record-tags.ts'

/**
 * The scale command. Its argument is the name of the caller. It hangs if the file `hang` exists, and
 * fails if the file `broken-CALLER` exists.
 */
const SCRIPT = `cd "$(dirname "$0")"
echo "$1 $SCALE_REPLICAS" >>calls
env >variables
[ ! -e hang ] || { echo 'the cloud is thinking'; sleep 600; }
[ ! -e "broken-$1" ] || { echo 'no such group'; exit 3; }
for n in 1 2 3 4; do
  if [ $n -le $SCALE_REPLICAS ]; then
    flock -n $n.lock sh -c "echo \\$$ >$n.pid; exec ${process.execPath} ${MUSTER} agent -f $n.yaml" >>$n.log 2>&1 &
  elif ! flock -n $n.lock true; then
    kill $(cat $n.pid)
  fi
done
`

/**
 * Sets up a site and starts the given number of servers. The servers `web-1` to `web-4` are on hosts 11
 * to 14, and load balancer `lb-N` is on host N.
 */
async function openSite(servers: number) {
  const tier = await Tier.open()
  const path = (name: string) => join(tier.directory, name)
  const cluster = (host: number) => ({
    bind: tier.gossip(host),
    encrypt: CLUSTER_KEY,
    join: [tier.gossip(1), tier.gossip(2)],
  })
  writeFileSync(path('scale.sh'), SCRIPT)
  for (const n of [1, 2, 3, 4]) {
    const places = {
      state_dir: path(`${n}s`),
      run_dir: path(`${n}r`),
      api: { socket: path(`${n}.sock`) },
    }
    const services = tier.services(`web-${n}`, 10 + n)
    const config = { node: { name: `web-${n}` }, cluster: cluster(10 + n), services, ...places }
    writeFileSync(path(`${n}.yaml`), JSON.stringify(config))
  }
  await tier.exec('env', `SCALE_REPLICAS=${servers}`, 'sh', path('scale.sh'), 'operator')
  return {
    tier,
    path,
    calls: () => linesOf(path('calls')).slice(1),
    balancer(host: number, limits: object, env: Record<string, string> = {}) {
      const name = `lb-${host}`
      const scale = { concurrency: 100, command: `sh ${path('scale.sh')} ${name}`, ...limits }
      const balancer = {
        stats: false,
        frontends: { http: { bind: `${tier.ip(host)}:${tier.ports.site}`, pool: 'web' } },
        pools: {
          web: {
            check: LONG_TIMEOUT_CHECK,
            hold: { time: '100s' },
            timeouts: { server: '120s' },
            scale,
          },
        },
      }
      return tier.muster(name, host, { cluster: cluster(host), balancer }, env)
    },
    /**
     * Saves a desired replica count as if a previous agent had left it. Without a saved count, a load
     * balancer would first spend 35 s looking for servers.
     */
    remember(host: number, replicas: number) {
      mkdirSync(path(`lb-${host}/s`), { recursive: true })
      writeFileSync(path(`lb-${host}/s/scale-numbers.json`), JSON.stringify({ web: replicas }))
    },
    /** Kills an agent together with its server. */
    async kill(n: number) {
      const { services } = await apiRequest(path(`${n}.sock`), 'GET /v1/status')
      await tier.signal(Number(readFileSync(path(`${n}.pid`), 'utf8')), 'KILL')
      for (const { pid } of services) if (pid !== undefined) await tier.signal(pid, 'KILL')
    },
    [Symbol.asyncDispose]: () => tier[Symbol.asyncDispose](),
  }
}

async function alertTextsOf(agent: TierAgent): Promise<string> {
  return JSON.stringify(sentencesIn(await agent.status()))
}

async function change(tier: Tier, agent: TierAgent, from: string, to: string): Promise<void> {
  const file = join(agent.directory, 'muster.yaml')
  writeFileSync(file, readFileSync(file, 'utf8').replace(from, to))
  await tier.ask(agent, 'apply')
}

test('a scale command brings a pool up to its minimum, and replaces servers that were killed', async () => {
  await using site = await openSite(1)
  site.remember(1, 1)
  const lb = site.balancer(
    1,
    { min: 2, max: 4 },
    { MUSTER_CLUSTER_BALANCER_KEY: `${'k'.repeat(42)}g=` },
  )
  await untilReady(lb, ['web-1', 'web-2'])
  const before = site.calls().length

  await Promise.all([site.kill(1), site.kill(2)])

  await until(() => site.calls().length > before)
  await untilReady(lb, ['web-1', 'web-2'])
  expect(new Set(site.calls())).toEqual(new Set(['lb-1 2']))
  expect(await site.tier.ask(lb, 'history', 'scale.command')).toMatch(
    /scale\.command +done .* scale web 2 /,
  )
  expect(readFileSync(site.path('variables'), 'utf8')).not.toContain('kkkk')
})

test('a load balancer keeps the number of servers that it finds, even after a restart, and scaling down loses no request', {
  tags: 'slow',
}, async () => {
  await using site = await openSite(3)
  const { tier } = site
  for (const n of [1, 2, 3])
    await eventually(
      () => apiRequest(site.path(`${n}.sock`), 'GET /v1/status'),
      ({ services }) => services[0]?.state === 'ready',
    )
  const first = site.balancer(1, { min: 1, max: 4, down_after: '9m' })
  await untilReady(first, ['web-1', 'web-2', 'web-3'])
  await until(() => site.calls().length > 0)
  await tier.signal('lb-1', 'TERM')
  await first.process.exited
  await Promise.all([1, 2, 3].map(n => site.kill(n)))
  const lb = tier.startAgain('lb-1', 1)
  await untilReady(lb, ['web-1', 'web-2', 'web-3'])
  expect(new Set(site.calls())).toEqual(new Set(['lb-1 3']))

  await using load = loadOn(tier, { url: `http://${tier.ip(1)}:${tier.ports.site}/` })
  await load.waitForResponseFrom('web-3')
  await change(tier, lb, '"9m"', '"1s"')
  await untilReady(lb, ['web-1'])
  for (const n of [2, 3]) await tier.exec('flock', site.path(`${n}.lock`), 'true')
  expect(await verdictOn(tier, load)).toMatchObject({ lost: 0, doubled: 0, unknown: 0 })
})

test('a forged replica count is capped at max, a drained server is not replaced, and a hanging command is killed', {
  tags: 'slow',
}, async () => {
  await using site = await openSite(1)
  const { tier } = site
  site.remember(1, 1)
  const lb = site.balancer(1, { min: 1, max: 2, timeout: '5s' })
  await until(() => site.calls().length > 0)
  const forged = { role: 'balancer', ...recordTags({ wanted: { web: 900 } }) }
  tier.muster('forger', 5, { node: { tags: forged }, cluster: { join: [tier.gossip(1)] } })
  await untilReady(lb, ['web-1', 'web-2'])
  expect(site.calls().at(-1)).toBe('lb-1 2')

  await tier.signal('forger', 'TERM')
  await tier.ask(lb, 'drain', 'web-2')
  writeFileSync(site.path('hang'), '')
  await change(tier, lb, '"5s"', '"1s"')
  await eventually(
    () => alertTextsOf(lb),
    alerts => /killed after 1 s.*the cloud is thinking/.test(alerts),
  )
  expect(await readyIn(lb)).toEqual(['web-1'])
  expect(await tier.ask(lb, 'history', 'scale.command')).toMatch(
    /killed after .* scale web 2 +the pool had 2/,
  )
})

test('with min: 0, the last server stops and a request restarts it, and muster scale runs the command, up to max', {
  tags: 'slow',
}, async () => {
  await using site = await openSite(1)
  const { tier } = site
  site.remember(1, 1)
  const lb = site.balancer(1, { min: 0, max: 2, down_after: '5s' })
  await until(() => site.calls().includes('lb-1 0'))
  await tier.exec('flock', site.path('1.lock'), 'true')

  expect(await ask(`http://${tier.ip(1)}:${tier.ports.site}/`)).toBe('web-1')

  await tier.ask(lb, 'scale', 'web', '2')
  await untilReady(lb, ['web-1', 'web-2'])
  await expect(tier.ask(lb, 'scale', 'web', '3')).rejects.toThrow('scale.max')
})

// @module-tag system
import { mkdir, readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { afterEach, expect, test } from 'vitest'
import { type Log, type Random, seededRandom, silentLog } from '../../../base/tools/index.ts'
import type { Balancer } from '../balancer.ts'
import { poolsOf } from '../../../../test/support/balancer-settings.ts'
import type { BalancerConfig } from '../config/config.ts'
import type { ChangePreview } from '../apply/reconciler.ts'
import type { Receipt } from '../apply/receipts.ts'
import type { WantedServer } from '../../pool/index.ts'
import { PlanStaleError } from '../config/errors.ts'
import { endAll, rig, type Rig, web } from '../../../../test/support/index.ts'
import { until } from '../../../../test/harness/wait.ts'

afterEach(endAll)

const SEED = 20_261_121

/**
 * Returns a log that records each command that is actually sent to HAProxy's socket, independently of
 * what the receipts claim.
 */
function listening(): { readonly log: Log; readonly sent: string[] } {
  const sent: string[] = []
  const debug: Log['debug'] = ({ command }, sentence) => {
    if (sentence === 'sent to HAProxy') sent.push(String(command))
  }
  const log: Log = { ...silentLog, debug, child: () => log }
  return { log, sent }
}

const any = <T>(random: Random, values: readonly T[]): T => values[random.below(values.length)] as T

const KEYS = ['first', 'second', 'third']

function randomPool(random: Random) {
  return {
    balance: any(random, ['leastconn', 'roundrobin', 'random']),
    check: any(random, [{}, { http: '/', interval: '2s' }]),
    sticky: any(random, [undefined, { key: any(random, KEYS) }, { key: any(random, KEYS) }]),
    timeouts: { server: any(random, ['30s', '30s', '20s']) },
    max_connections: random.below(3) === 0 ? any(random, [50, 100]) : undefined,
  }
}

/** Returns a random custom template that refers to the map file `map`. */
function ownTemplate(random: Random, map: string): string {
  return `# ${random.below(1_000)}
global
  stats socket {{settings.adminSocket}} mode 600 level admin
  httpclient.ssl.verify none
defaults
  mode http
  option redispatch 1
  timeout connect 1s
  timeout client ${any(random, ['9s', '9s', '8s'])}
  timeout server 9s
{{#each frontends}}
frontend {{name}}
  bind {{bind}}
  http-request set-header x-site %[req.hdr(host),lower,map(${map},none)]
  default_backend {{pool}}
{{/each}}
{{#each pools}}
backend {{name}}
  balance {{balance}}
  cookie SRV insert indirect dynamic
  dynamic-cookie-key ${any(random, ['a', 'b', 'c'])}
  {{#each servers}}
  server {{server}} {{address}} check weight {{weight}}${any(random, ['', '', ' maxconn 50', ' maxconn 60'])}
  {{/each}}
{{/each}}
`
}

interface World {
  readonly made: Rig
  readonly balancer: Balancer
  readonly servers: readonly WantedServer[]
  readonly directory: string
}

/**
 * Returns the next random configuration, and writes the files that it refers to. Half of the time, it
 * differs only slightly from `before`.
 */
async function nextConfig(
  random: Random,
  before: BalancerConfig | undefined,
  world: World,
): Promise<BalancerConfig> {
  if (before === undefined || random.below(2) === 0) return anyConfig(random, world)
  const pools = Object.entries(before.pools).map(([name, pool]) => {
    const sticky = pool.sticky === null ? null : { ...pool.sticky, key: any(random, KEYS) }
    return [name, { ...pool, sticky, max_connections: pool.max_connections && any(random, [50, 100]) }]
  })
  const { template } = before
  if (typeof template === 'object') await touch(random, template.path as string, world)
  return { ...before, pools: Object.fromEntries(pools) }
}

/**
 * Makes a small random change, either to the comment in the custom template or to the entries of its
 * map.
 */
async function touch(random: Random, path: string, { directory }: World): Promise<void> {
  const text = await readFile(path, 'utf8')
  if (random.below(2) === 0) await writeFile(path, text.replace(/^# .*/, `# ${random.below(1_000)}`))
  else await writeMap(random, directory)
}

async function writeMap(random: Random, directory: string): Promise<string> {
  const path = join(directory, 'sites.map')
  const names = ['a.example', 'b.example', 'c.example', 'd.example'].filter(() => random.below(2) === 0)
  await writeFile(
    path,
    names.map(name => `${name} ${any(random, ['one', 'two', 'three words here'])}\n`).join(''),
  )
  return path
}

async function anyConfig(random: Random, { made, directory }: World): Promise<BalancerConfig> {
  const template = any(random, ['slots', 'slots', 'named', 'own', 'own'] as const)
  const pools = poolsOf({
    web: randomPool(random),
    ...(random.below(3) === 0 ? { api: randomPool(random) } : {}),
  })
  const config = { ...made.config, pools }
  if (template !== 'own') return { ...config, template }
  const path = join(directory, 'own.hbs')
  await writeFile(path, ownTemplate(random, await writeMap(random, directory)))
  return { ...config, template: { path } }
}

/** Returns the servers with random weights, and with some of them draining or withdrawn. */
function randomServers(random: Random, { servers }: World): WantedServer[] {
  return servers.map(server => ({
    ...server,
    weight: any(random, [1, 1, 2, 5]),
    state: any(random, ['ready', 'ready', 'draining'] as const),
    ...(random.below(4) === 0 ? { liveness: 'withdrawn' as const } : {}),
  }))
}

test(
  'a plan matches what is applied, byte for byte, for 20 random pairs of configurations',
  { timeout: 600_000 },
  () => comparePlans(20),
)

test(
  'a plan matches what is applied, byte for byte, for random pairs until all four methods have been used',
  { tags: 'slow' },
  () => comparePlans(500),
)

async function comparePlans(pairCount: number): Promise<void> {
  const random = seededRandom(SEED)
  const { log, sent } = listening()
  const made = await rig({ reloadSpacingMs: 1 }, { log })
  const balancer = await made.start()
  const directory = join(made.config.runDir, 'files')
  await mkdir(directory)
  const listeners = await Promise.all(
    ['127.0.21.2', '127.0.21.3', '127.0.21.4', '127.0.21.5'].map(ip => web(ip)),
  )
  const world = { made, balancer, servers: listeners.map(({ server }) => server), directory }
  /**
   * Plans a configuration, and then applies that plan. On a busy machine, a health check may fail in
   * between and make the plan stale, so this retries up to `again` times.
   */
  async function planAndApply(
    config: BalancerConfig,
    again = 3,
  ): Promise<{ preview: ChangePreview; receipt?: Receipt }> {
    const preview = await balancer.plan(config)
    expect(await readFile(made.config.configPath, 'utf8')).toBe(preview.before)
    sent.length = 0
    try {
      const receipt = await balancer.apply(config, { actor: 'test', causes: [], expected: preview.id })
      return { preview, ...(receipt === undefined ? {} : { receipt }) }
    } catch (failure) {
      if (!(failure instanceof PlanStaleError) || again === 0) throw failure
      return planAndApply(config, again - 1)
    }
  }
  const methods = new Map<string, number>()
  let config: BalancerConfig | undefined
  for (let pair = 0; pair < pairCount && methods.size < 4; pair++) {
    const wanted = randomServers(random, world)
    balancer.setServers(wanted)
    const here = wanted.filter(({ liveness }) => liveness === 'alive').length
    await until(() => isQuiet(balancer, here))
    await balancer.whenIdle()
    config = await nextConfig(random, config, world)
    const { preview, receipt } = await planAndApply(config)
    methods.set(preview.method, (methods.get(preview.method) ?? 0) + 1)
    const at = { pair, seed: SEED }
    expect({ ...at, method: receipt?.method ?? 'nothing' }).toEqual({ ...at, method: preview.method })
    // The load balancer may also have sent commands for its old configuration just before the apply.
    expect(sent.join('\n'), `pair ${pair}`).toContain(preview.commands.join('\n'))
    expect({ ...at, commands: receipt?.commands ?? [] }).toEqual({ ...at, commands: preview.commands })
    expect(await readFile(made.config.configPath, 'utf8')).toBe(preview.after)
    await balancer.whenIdle()
    let again = await balancer.plan(config)
    if (again.method !== 'nothing') {
      balancer.wake() // A flapping server's ejection may have just expired.
      await balancer.whenIdle()
      again = await balancer.plan(config)
    }
    expect({ ...at, again: again.method, reasons: again.reasons, commands: again.commands }).toEqual({
      ...at,
      again: 'nothing',
      reasons: [],
      commands: [],
    })
  }
  if (pairCount >= 100)
    expect([...methods.keys()].sort()).toEqual(['file', 'nothing', 'reload', 'runtime'])
}

/**
 * Returns whether the pool `web` has exactly `wanted` servers, and all of them are ready or draining.
 */
function isQuiet(balancer: Balancer, wanted: number): boolean {
  const servers = balancer.status().pools.find(({ name }) => name === 'web')?.servers ?? []
  return (
    servers.length === wanted && servers.every(({ state }) => state === 'ready' || state === 'drain')
  )
}

// @module-tag system
import { execFile } from 'node:child_process'
import { readFile } from 'node:fs/promises'
import { setTimeout as sleep } from 'node:timers/promises'
import { promisify } from 'node:util'
import { afterEach, expect, test } from 'vitest'
import { messageOf } from '../../../base/tools/index.ts'
import { HaproxyControl } from '../drivers/haproxy-control.ts'
import { RuntimeSocketError, UnknownReplyError } from '../config/errors.ts'
import type { Balancer } from '../balancer.ts'
import type { BalancerConfig } from '../config/config.ts'
import type { WantedServer } from '../../pool/index.ts'
import { endAll, get, type Rig, rig, web } from '../../../../test/support/index.ts'
import { poolsOf } from '../../../../test/support/balancer-settings.ts'
import { until } from '../../../../test/harness/wait.ts'

afterEach(endAll)

/** The faults that can be injected at a step of an apply. */
const BREAKS = [
  'killed before it',
  'killed during it',
  'done, and no response',
  'done, and garbage answered',
  'disk full',
] as const
type Break = (typeof BREAKS)[number]

/** Records the steps of an apply, and injects a fault into one of them. */
class BreakingControl extends HaproxyControl {
  kill: () => void = () => undefined
  steps: string[] = []
  plan: { readonly at: number; readonly how: Break } | undefined

  override observe(...given: Parameters<HaproxyControl['observe']>) {
    return this.#step('observe', () => super.observe(...given))
  }
  override send(...given: Parameters<HaproxyControl['send']>) {
    return given[0].length === 0 ? super.send(...given) : this.#step('send', () => super.send(...given))
  }
  override assertValidConfig(...given: Parameters<HaproxyControl['assertValidConfig']>) {
    return this.#step('check', () => super.assertValidConfig(...given), true)
  }
  override writeConfigUnchecked(...given: Parameters<HaproxyControl['writeConfigUnchecked']>) {
    return given[0] === this.fileText
      ? super.writeConfigUnchecked(...given)
      : this.#step('write', () => super.writeConfigUnchecked(...given), true)
  }
  override installConfig(...given: Parameters<HaproxyControl['installConfig']>) {
    return this.#step('install', () => super.installConfig(...given), true)
  }
  override reload(...given: Parameters<HaproxyControl['reload']>) {
    return this.#step('reload', () => super.reload(...given))
  }

  async #step<T>(name: string, work: () => Promise<T>, isWrite = false): Promise<T> {
    const { plan } = this
    const isIt = plan?.at === this.steps.length
    this.steps.push(name)
    if (!isIt) return work()
    this.plan = undefined
    if (plan.how === 'disk full' && isWrite)
      throw Object.assign(new Error('ENOSPC: no space left'), { code: 'ENOSPC' })
    if (plan.how === 'killed before it') this.kill()
    const working = work()
    if (plan.how === 'killed during it') this.kill()
    const done = await working
    if (plan.how === 'done, and no response') throw new RuntimeSocketError('no response within 2000 ms')
    if (plan.how === 'done, and garbage answered') throw new UnknownReplyError('HAProxy answered "?"')
    return done
  }
}

interface World {
  readonly made: Rig
  readonly balancer: Balancer
  readonly control: BreakingControl
  readonly servers: readonly [WantedServer, WantedServer, WantedServer]
}

async function world(template: 'slots' | 'named'): Promise<World> {
  let control: BreakingControl | undefined
  const makeControl = (...parts: ConstructorParameters<typeof HaproxyControl>) =>
    (control = new BreakingControl(...parts))
  const made = await rig({ template, reloadSpacingMs: 1 }, { makeControl })
  const balancer = await made.start()
  if (control === undefined) throw new Error('no control was made')
  control.kill = () => {
    const pids = [made.haproxyProcess.pid, balancer.status().haproxy.workerPid]
    for (const pid of pids) if (pid !== undefined) endProcess(pid)
  }
  const a = await web('127.0.21.2')
  const b = await web('127.0.21.3')
  const c = await web('127.0.21.4')
  return { made, balancer, control, servers: [a.server, b.server, c.server] }
}

function endProcess(pid: number): void {
  try {
    process.kill(pid, 'SIGKILL')
  } catch {
    // The process has already exited.
  }
}

interface Change {
  readonly make: (world: World) => Promise<unknown>
  /** The number of servers that are ready after the change. */
  readonly ready: number
  /** The faults to inject at each step of the change. */
  readonly breaks: readonly Break[]
}

/** The second change reverts the first. */
type Changes = readonly [Change, Change]

const SERVERS: Changes = [
  {
    make: async ({ balancer, servers: [a, b, c] }) => balancer.setServers([a, b, c]),
    ready: 3,
    breaks: BREAKS,
  },
  {
    make: async ({ balancer, servers: [a, b, c] }) =>
      balancer.setServers([a, b, { ...c, liveness: 'left' }]),
    ready: 2,
    breaks: BREAKS,
  },
]

const CONFIGURATION: Changes = [
  {
    make: async world => world.balancer.apply(changed(world.made.config), ORDER).catch(messageOf),
    ready: 2,
    breaks: BREAKS,
  },
  { make: async ({ balancer, made }) => balancer.apply(made.config, ORDER), ready: 2, breaks: [] },
]

const ORDER = { actor: 'operator', causes: [] }
const run = promisify(execFile)
/** The configuration texts that HAProxy has already validated. */
const valid = new Set<string>()

/** @throws if HAProxy does not accept the file */
async function checkFile(path: string): Promise<void> {
  const text = await readFile(path, 'utf8')
  if (!valid.has(text)) await run('haproxy', ['-c', '-f', path])
  valid.add(text)
}

function changed(config: BalancerConfig): BalancerConfig {
  return { ...config, pools: poolsOf({ web: { timeouts: { server: '11000ms' } } }) }
}

function readyIn({ balancer }: World): number {
  const servers = balancer.status().pools[0]?.servers ?? []
  return servers.filter(({ state }) => state === 'ready').length
}

/**
 * Waits until `ready` servers are ready, HAProxy serves requests, and the load balancer has nothing
 * left to change.
 */
async function untilWhole(world: World, ready: number): Promise<void> {
  const { balancer, made } = world
  await until(async () => {
    const isServing = async () => (await get(made.port).catch(() => ({ status: 0 }))).status === 200
    const isPlain =
      readyIn(world) === ready && balancer.status().problem === undefined && (await isServing())
    if (isPlain && (await balancer.plan().catch(() => undefined))?.method === 'nothing') return true
    await sleep(50) // Poll slowly, because each plan may start HAProxy to check the file.
    return false
  })
}

const CASES = [
  ['a server is added and removed', 'slots', SERVERS],
  ['a server is added and removed', 'named', SERVERS],
  // The `named` template would go through the same steps.
  ['another configuration is applied', 'slots', CONFIGURATION],
] as const

for (const [title, template, changes] of CASES)
  test(`${title}: a fault at any step is repaired, and HAProxy always has a valid file (${template})`, {
    tags: template === 'named' ? ['slow'] : [],
  }, async () => {
    const here = await world(template)
    const { control, balancer, made } = here
    balancer.setServers(here.servers.slice(0, 2))
    await untilWhole(here, 2)
    const faults: Fault[][] = []
    for (const change of changes) faults.push(await faultsIn(here, change))
    for (let round = 0; round < Math.max(...faults.map(({ length }) => length)); round++) {
      for (const [i, change] of changes.entries()) {
        const fault = faults[i]?.[round]
        control.steps = []
        control.plan = fault
        await change.make(here)
        await untilWhole(here, change.ready).catch((failure: unknown) => {
          throw new Error(`${JSON.stringify(fault)}: ${JSON.stringify(balancer.status())}`, {
            cause: failure,
          })
        })
        await checkFile(made.config.configPath)
      }
    }
  })

interface Fault {
  readonly step: string
  readonly at: number
  readonly how: Break
}

/**
 * Restricts some faults to the listed steps. A read fails in the same way whether HAProxy is killed
 * before it or during it, so reads are only tested once.
 */
const STEPS: Readonly<Partial<Record<Break, readonly string[]>>> = {
  'killed during it': ['send', 'write', 'install', 'reload'],
  'disk full': ['check', 'write', 'install'],
}

/**
 * Makes a change without injecting a fault, to find out which steps it has.
 * @returns every fault that can be injected into those steps
 */
async function faultsIn(here: World, { make, ready, breaks }: Change): Promise<Fault[]> {
  here.control.steps = []
  await make(here)
  await until(() => readyIn(here) === ready)
  await here.balancer.whenIdle()
  const steps = here.control.steps
  const last = steps.findLastIndex(step => step !== 'observe')
  expect(last).toBeGreaterThanOrEqual(1)
  await untilWhole(here, ready)
  return steps.slice(0, last + 2).flatMap((step, at) => {
    const possible = breaks.filter(how => STEPS[how]?.includes(step) ?? true)
    return possible.map(how => ({ step, at, how }))
  })
}

/** Runs the real planner and the real execution loop against hosts that are simulated in memory. */
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { DB, type ModelCommand, ModelSite, WEB } from '../../../test/support/model-site.ts'
import { labelsOf } from '../plan/facts.ts'
import { type Step, withoutInput } from '../plan/steps.ts'
import { RolledBackError } from './execute.ts'

const EVENTS = [
  'first',
  'next',
  'new host',
  'reinstall',
  'loss',
  'new balancer',
  'upgrade',
  'rollback',
  'clean',
  'remove',
] as const

const stories = fc.record({
  networks: fc.array(fc.constantFrom('lan', 'public'), { minLength: 2, maxLength: 4 }),
  web: fc.constantFrom(WEB, { ...WEB, build: {}, port: 80 }),
  hasDatabase: fc.boolean(),
  hasNeighbour: fc.boolean(),
  victim: fc.nat(3),
})
type Story = typeof stories extends fc.Arbitrary<infer T> ? T : never

/** Returns a site on which `event` has just happened, and the command that the user runs next. */
async function prepare(
  event: (typeof EVENTS)[number],
  story: Story,
): Promise<[ModelSite, ModelCommand]> {
  const site = new ModelSite(...story.networks)
  const all = labelsOf(site.hosts)
  const victim = all[story.victim % all.length] ?? ''
  const others = all.filter(label => label !== victim)
  const services = { web: story.web, ...(story.hasDatabase && { db: { ...DB, hosts: others[0] } }) }
  const hosts = event === 'new host' ? all.slice(0, -1) : all
  const file = { services: event === 'new host' ? { web: story.web } : services, hosts }
  if (event === 'first') return [site, { file }]
  await site.run({ file })
  if (story.hasNeighbour) await site.run({ file: { name: 'blog', hosts } })
  if (event === 'rollback') await site.run({ file, version: 2 })
  if (event === 'reinstall') site.reinstall(victim)
  if (event === 'loss') site.host(victim).isDown = true
  if (event === 'upgrade') for (const host of site.hosts) host.survey.digest = 'older'
  site.ran.length = 0
  const commands: Partial<Record<typeof event, ModelCommand>> = {
    next: { file, version: 2 },
    loss: { file: { services, hosts: others }, accepts: ['hosts-removed'] },
    'new balancer': { file: { services, balancers: [victim] } },
    rollback: { file, kind: 'rollback', to: 'c1' },
    clean: { file, isClean: true },
    remove: { file, kind: 'remove' },
  }
  return [site, commands[event] ?? { file: { services } }]
}

/** Summarizes the state of each host, without the keys and IDs because those are random. */
function stateOf({ hosts }: ModelSite) {
  return hosts.map(({ agent: { node, ip, isBalancer }, survey, applications }) => ({
    node,
    ip,
    isBalancer,
    peers: survey.network.tunnel?.peers.map(peer => peer.ip),
    running: [...applications]
      .flatMap(([name, { complete, stored }]) => {
        const { services, balancer } = stored.get(complete[0]?.release ?? '')?.settings ?? {}
        return services
          ? [name, complete[0]?.commit, Object.keys(services), balancer !== undefined].join()
          : []
      })
      .sort(),
  }))
}

/**
 * A scenario in which the lost host is the only host that needed the tunnel, and one of the remaining
 * hosts is not a load balancer.
 */
const LAST_IN_TUNNEL: Story = {
  networks: ['lan', 'lan', 'lan', 'public'],
  web: WEB,
  hasDatabase: false,
  hasNeighbour: false,
  victim: 3,
}

/** To try more random scenarios, run `RUNS=100 npm test -- execute`. */
const RUNS = { numRuns: Number(process.env['RUNS'] ?? 2) }

test.for(EVENTS)(
  '%s: repeating a command that was interrupted after any step gives the same result, with nothing left to do',
  async event => {
    const property = fc.property(stories, async story => {
      const [start, command] = await prepare(event, story)
      const whole = start.clone()
      await whole.run(command)
      for (let count = 0; count < whole.ran.length; count++) {
        const site = start.clone()
        site.stepsLeft = count
        await expect(site.run(command)).rejects.toThrow('the client has died')
        site.stepsLeft = Number.POSITIVE_INFINITY
        await site.run(command)
        expect(site.plan({ ...command, isClean: false })).toMatchObject({ steps: [], refusals: [] })
        expect(stateOf(site)).toEqual(stateOf(whole))
      }
    })
    await fc.assert(property, {
      ...RUNS,
      ...(event === 'loss' && { examples: [[LAST_IN_TUNNEL]], numRuns: RUNS.numRuns + 1 }),
    })
  },
)

test.for(EVENTS)('%s: a command runs exactly the steps that its dry run shows', async event => {
  const property = fc.property(stories, async story => {
    const [site, command] = await prepare(event, story)
    const { steps, later } = site.plan(command)
    fc.pre(later.every(({ code }) => code === 'release-works'))
    await site.run(command)
    expect(site.ran.map(withoutInput)).toEqual(steps.map(withoutInput))
  })
  await fc.assert(property, RUNS)
})

const WITH_DATA = { file: { services: { web: { ...WEB, data: ['uploads'], hosts: 'a' } } } }

/**
 * Runs `command`, and makes its first step of the given kind fail.
 * @returns the commit that runs on host `a` afterwards, or undefined if the application is stopped
 *   there
 */
async function failAt(kind: Step['kind'], site: ModelSite, command: ModelCommand) {
  let hasFailed = false
  site.beforeStep = step => {
    if (step.kind !== kind || hasFailed) return undefined
    hasFailed = true
    return 'fails'
  }
  await site.run(command).catch(() => undefined)
  expect(hasFailed).toBe(true)
  return site.host('a').running('shop')?.origin?.commit
}

test.for<[string, Step['kind'], ModelCommand, string | undefined]>([
  ['a failed import restarts the previous release', 'switch', { imports: { DATA_DIR: 'x' } }, 'c1'],
  [
    'a failed volume swap starts nothing, because some hosts may already have swapped',
    'swap',
    { imports: { DATA_DIR: 'x' } },
    undefined,
  ],
  [
    'a failed clean start does not bring the compromised release back',
    'switch',
    { isClean: true },
    undefined,
  ],
])('%s', async ([, kind, command, commit]) => {
  const site = new ModelSite('lan', 'lan')
  await site.run(WITH_DATA)
  expect(
    await failAt(kind, site, { ...WITH_DATA, ...command, version: 2, accepts: ['volume-replaced'] }),
  ).toBe(commit)
})

test('a failed command does not claim that the previous release is running if restarting that release also failed', async () => {
  const site = new ModelSite('lan', 'lan')
  await site.run(WITH_DATA)
  site.beforeStep = ({ kind }) => {
    if (kind === 'stop') return 'times-out'
    return kind === 'switch' ? 'fails' : undefined
  }
  const failure = site.run({ ...WITH_DATA, imports: { DATA_DIR: 'x' }, accepts: ['volume-replaced'] })
  await expect(failure).rejects.toThrow('stop has timed out')
  await expect(failure).rejects.not.toBeInstanceOf(RolledBackError)
})

test('a failed import does not start an application that was removed', async () => {
  const site = new ModelSite('lan', 'lan')
  await site.run(WITH_DATA)
  await site.run({ ...WITH_DATA, kind: 'remove' })
  const command = { ...WITH_DATA, imports: { DATA_DIR: 'x' }, accepts: ['volume-replaced'] }
  expect(await failAt('switch', site, command)).toBeUndefined()
})

test('the previous release is not restarted without the written files that were being moved into a volume', async () => {
  const site = new ModelSite('lan', 'lan')
  await site.run()
  const paths = [{ path: 'uploads', example: 'uploads/a', kind: 'folder' as const }]
  site.host('a').application('shop').written = [{ replica: '', paths }]
  expect(await failAt('stage-stopped', site, WITH_DATA)).toBeUndefined()
})

test('a failure after the switch has completed does not bring the previous release back', async () => {
  const site = new ModelSite('lan', 'lan')
  await site.run(WITH_DATA)
  const file = { ...WITH_DATA.file, balancers: ['a'] }
  const command = { file, version: 2, imports: { DATA_DIR: 'x' }, accepts: ['volume-replaced'] }
  expect(await failAt('demote', site, command)).toBe('c2')
})

test('a rollback that is overtaken by another rollback does not roll back further than it announced', async () => {
  const site = new ModelSite('lan', 'lan')
  for (const version of [1, 2, 3]) await site.run({ version })
  const done = site.plan({ kind: 'rollback' }).steps.filter(({ kind }) => kind === 'store')
  await site.run({ kind: 'rollback' })
  expect(site.plan({ kind: 'rollback' }, done)).toMatchObject({ steps: [], goal: { commit: 'c2' } })
})

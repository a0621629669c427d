import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, expect, test } from 'vitest'
import { until } from '../../lab/harness/wait.ts'
import { formatAddress, Scope, silentLog, systemClock, systemRandom } from '../base/index.ts'
import { NodeTags, overridesIn, overrideTags } from '../cluster/index.ts'
import { type Serf, startSerf } from '../serf/index.ts'
import { Overrides } from './overrides.ts'

const DAY_MS = 86_400_000
let all: Scope
let directory: string

beforeEach(() => {
  all = new Scope()
  directory = mkdtempSync(join(tmpdir(), 'muster-overrides-'))
  all.defer(() => rmSync(directory, { recursive: true }))
})
afterEach(() => all[Symbol.asyncDispose]())

async function startNode(
  name: string,
  ownNames: string[],
  joins?: Serf,
  wallMs = () => systemClock.wallMs(),
) {
  const scope = all.use(new Scope())
  const deps = { clock: { ...systemClock, wallMs }, random: systemRandom, log: silentLog }
  const serf = await startSerf(
    { name, bind: { ip: '127.0.0.1', port: 0 }, profile: 'local', tags: {} },
    deps,
  )
  scope.defer(() => serf.stop())
  const tags = new NodeTags({}, [], { ...deps, supervisor: { services: () => [] }, file: undefined })
  tags.follow(serf, {})
  const path = join(directory, name)
  const overrides = await Overrides.start(ownNames, { ...deps, serf, tags, path }, scope)
  if (joins !== undefined) await serf.join([formatAddress(joins.local())])
  return { serf, overrides, stop: () => scope[Symbol.asyncDispose]() }
}

test('a number that is set on any node moves to the hosts of the service, and survives their reboot', async () => {
  const host = await startNode('host', ['web'])
  const other = await startNode('other', [], host.serf)
  const seen: unknown[] = []
  host.overrides.onChange(() => seen.push(host.overrides.get('web')))

  await other.overrides.set('web', 8)
  await until(() => overridesIn(other.serf.local().tags).length === 0 && seen.length > 0)

  expect([seen, other.overrides.get('web')]).toEqual([[8], 8])
  await Promise.all([host.stop(), other.stop()])
  expect((await startNode('host', ['web'])).overrides.get('web')).toBe(8)
})

test('a host that was away does not bring back its old number, although its clock is ahead', async () => {
  const tomorrow = () => Date.now() + DAY_MS
  const away = await startNode('away', ['web'], undefined, tomorrow)
  const before = await startNode('host', ['web'], away.serf)
  await away.overrides.set('web', 8)
  await until(() => before.overrides.get('web') === 8)
  await Promise.all([away.stop(), before.stop()])
  const host = await startNode('host', ['web'])
  await host.overrides.set('web', undefined)

  const back = await startNode('away', ['web'], host.serf, tomorrow)

  await until(() => back.overrides.get('web') === undefined)
  expect(host.overrides.get('web')).toBeUndefined()
})

test('forged stamps do not block a later command', async () => {
  let wallMs = 1_800_000_000_000
  const stopped = () => wallMs
  const a = await startNode('a', ['web', 'api'], undefined, stopped)
  const b = await startNode('b', ['web', 'api'], a.serf, stopped)
  const forger = await startNode('forger', [], a.serf, stopped)
  const atLimit = { name: 'web', number: 1, stamp: (stopped() + 36_500 * DAY_MS) / 1_000 }
  const beyond = { ...atLimit, number: 0, stamp: atLimit.stamp + 999 }
  await forger.serf.setTags(
    overrideTags([atLimit, beyond, { name: 'api', number: 1, stamp: 36 ** 10 - 1 }]),
  )
  await until(() => a.overrides.get('web') === 1 && b.overrides.get('web') === 1)

  wallMs += 1_000
  await a.overrides.set('web', 5)
  await a.overrides.set('api', 6)

  await until(() => b.overrides.get('web') === 5 && b.overrides.get('api') === 6)
})

test('a host forgets the number of a service that has lost its `scale`', async () => {
  const { overrides, serf } = await startNode('host', ['web'])
  await overrides.set('web', 8)

  overrides.configure([])

  expect(overrides.get('web')).toBeUndefined()
  await until(() => overridesIn(serf.local().tags).length === 0)
})

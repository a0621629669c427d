/**
 * Tests `register: etcd` and `register: zookeeper` from the point of view of the stores' own clients
 * and of a load balancer.
 */
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, expect, test } from 'vitest'
import { Etcd } from '../harness/etcd.ts'
import { sentencesIn, askMany, loadOn, LONG_TIMEOUT_CHECK, Tier, verdictOn } from '../harness/tier.ts'
import { eventually } from '../harness/wait.ts'
import { ZooKeeper } from '../harness/zookeeper.ts'
import { Scope } from '../../src/base/tools/index.ts'
import { REGISTRARS, PROVIDER_STARTERS } from '../../src/balancer/providers/index.ts'
import type { RegisteredInstance } from '../../src/balancer/providers/registrar.ts'
import { untilListed } from '../support/follow-provider.ts'
import { fragileService } from '../support/fragile-service.ts'
import { poolContext } from '../support/provider-conformance.ts'
import { untilAlert } from '../support/registry-conformance.ts'

/**
 * A running etcd or ZooKeeper, accessed through its own command-line client. All names are relative to
 * `/services/web`.
 */
interface Store {
  readonly server: Etcd | ZooKeeper
  names(): Promise<string[]>
  value(name: string): Promise<unknown>
  /** Turns on access control, so that only the user `muster` with the password `sesame` can write. */
  protect(): Promise<void>
}

async function startEtcd(tier: Tier): Promise<Store> {
  const server = await Etcd.start(tier, { flags: ['--bcrypt-cost=4'] })
  const get = (...args: string[]) => server.ctl('get', ...args)
  return {
    server,
    names: async () =>
      (await get('--prefix', '/services/web/', '--keys-only')).match(/(?<=^\/services\/web\/).+/gm) ??
      [],
    value: async name => JSON.parse(await get(`/services/web/${name}`, '--print-value-only')),
    async protect() {
      for (const user of ['root:root', 'muster:sesame']) await server.ctl('user', 'add', user)
      await server.ctl('role', 'add', 'web')
      await server.ctl('role', 'grant-permission', 'web', '--prefix', 'readwrite', '/services/web/')
      await server.ctl('user', 'grant-role', 'muster', 'web')
      await server.ctl('auth', 'enable')
    },
  }
}

async function startZooKeeper(tier: Tier): Promise<Store> {
  const server = await ZooKeeper.start(tier)
  return {
    server,
    async names() {
      const output = await server.cli('ls /services/web')
      const [found, names = ''] = /^\[(.*)\]$|Node does not exist/m.exec(output) ?? []
      if (found === undefined) throw new Error(output)
      return names.split(', ').filter(Boolean)
    },
    value: async name =>
      JSON.parse(/^\{.*/m.exec(await server.cli(`get /services/web/${name}`))?.[0] ?? ''),
    protect: async () => {
      await server.cli('addauth digest muster:sesame', 'create /services x auth::cdr,world:anyone:r')
    },
  }
}

const STORES = [
  { registry: 'etcd', start: startEtcd, fields: (ip: string) => ({ Addr: `${ip}:3000`, host: ip }) },
  {
    registry: 'zookeeper',
    start: startZooKeeper,
    fields: (address: string) => ({ name: 'web', address }),
  },
] as const

const idOf = (tier: Tier, host: number) => `web-${host}:${tier.ip(host)}:3000`

function untilNames(store: Store, ...wanted: string[]): Promise<string[]> {
  return eventually(
    () => store.names(),
    names => names.join() === wanted.join(),
  )
}

describe.each(STORES)('$registry', ({ registry, start, fields }) => {
  function agent(tier: Tier, store: Store, host: number, more = {}) {
    const name = `web-${host}`
    return tier.muster(name, host, {
      providers: { [registry]: { address: store.server.address } },
      services: { web: { ...fragileService(tier, name, host), pool: undefined, register: registry } },
      ...more,
    })
  }

  async function registrar(scope: Scope, node: string, settings: object) {
    const create = await REGISTRARS[registry]?.()
    const context = { ...poolContext({ settings: { [registry]: settings } }), node, service: 'web' }
    const made = create?.(undefined, context)
    scope.defer(() => made?.close?.())
    const instance = (port: number): RegisteredInstance => {
      return {
        id: `${node}:${port}`,
        ip: '10.0.0.1',
        port,
        weight: 1,
        tags: [],
        isDraining: port === 9,
      }
    }
    return {
      set: async (...ports: number[]) => made?.set(ports.map(instance), new AbortController().signal),
    }
  }

  test('an entry appears in the store, returns after the store loses its data, is removed on stop, and expires if its host dies', async () => {
    await using tier = await Tier.open()
    const store = await start(tier)
    const [stopped] = [agent(tier, store, 2), agent(tier, store, 3)]
    await untilNames(store, idOf(tier, 2), idOf(tier, 3))
    expect(await store.value(idOf(tier, 2))).toMatchObject({ ...fields(tier.ip(2)), port: 3000 })

    await store.server.kill()
    await untilAlert(stopped, /unable to update web in .* refused the connection/)
    await store.server.startEmpty()
    await untilNames(store, idOf(tier, 2), idOf(tier, 3))

    await tier.signal('web-2', 'TERM')
    await stopped.process.exited
    expect(await store.names()).toEqual([idOf(tier, 3)])
    await tier.signal('web-3', 'KILL')
    await untilNames(store)
  })

  test('two hosts with the same name each keep their own entry', async () => {
    await using tier = await Tier.open()
    const store = await start(tier)
    const twin = (host: number) => agent(tier, store, host, { node: { name: 'twin' } })
    const [first] = [twin(2), twin(3)]
    await eventually(
      () => store.names(),
      names => names.length === 2,
    )
    await tier.signal('web-2', 'TERM')
    await first.process.exited
    expect(await store.names()).toEqual([`twin:${tier.ip(3)}:3000`])
  })

  test('behind a load balancer that reads only the store, a restart, a handover and a stop lose no request', async () => {
    await using tier = await Tier.open()
    const store = await start(tier)
    const providers = { [registry]: { address: store.server.address } }
    const pools = { web: { check: LONG_TIMEOUT_CHECK, from: { [registry]: '/services/web' } } }
    const balancer = tier.balancer({}, { providers }, undefined, { pools })
    const first = agent(tier, store, 2)
    const second = agent(tier, store, 3)
    const untilAnswering = (wanted: string) =>
      eventually(
        () => askMany(tier.site),
        names => names.join() === wanted,
      )
    await untilAnswering('web-2,web-3')
    expect(sentencesIn(await balancer.status())).toEqual([])
    const load = loadOn(tier)

    await tier.ask(first, 'restart', 'web')
    await untilAnswering('web-2,web-3')
    await tier.ask(second, 'handover')
    await second.process.exited
    const file = join(second.directory, 'muster.yaml')
    const tagged = `"register": { "${registry}": true, "tags": ["blue"] }`
    writeFileSync(file, readFileSync(file, 'utf8').replace(`"register": "${registry}"`, tagged))
    tier.startAgain('web-3', 3)
    await eventually(
      () => store.value(idOf(tier, 3)),
      value => JSON.stringify(value).includes('blue'),
    )
    await tier.signal('web-2', 'TERM')
    await first.process.exited
    await untilAnswering('web-3')
    expect(await verdictOn(tier, load)).toMatchObject({ lost: 0, doubled: 0, unknown: 0 })
  })

  test("the next agent takes over the entries without a gap, and doesn't touch those of another node", async () => {
    await using tier = await Tier.open()
    await using scope = new Scope()
    const store = await start(tier)
    const settings = { address: [store.server.address] }
    await (await registrar(scope, 'a/b:1', settings)).set(1)
    await (await registrar(scope, 'a/b', settings)).set(2, 3)
    const context = poolContext({ settings: { [registry]: settings } })
    const provider = await PROVIDER_STARTERS[registry]('/services/web', context, scope)
    await untilListed(provider, ['10.0.0.1:1 ready', '10.0.0.1:2 ready', '10.0.0.1:3 ready'])
    const lists: string[] = []
    provider.onChange(() => lists.push(JSON.stringify(provider.list())))
    for (let agents = 0; agents < 10; agents++)
      await (await registrar(scope, 'a/b', settings)).set(2, 3)
    await (await registrar(scope, 'a/b', settings)).set(2, 9)
    await untilListed(provider, ['10.0.0.1:1 ready', '10.0.0.1:2 ready', '10.0.0.1:9 draining'])
    expect(lists.filter(list => !list.includes('"port":2,'))).toEqual([])
    expect(await store.names()).toEqual(['a%2Fb:1:1', 'a%2Fb:2', 'a%2Fb:9'])
  })

  test('a registrar logs in to a protected store, and names the missing setting if it has no user', async () => {
    await using tier = await Tier.open()
    await using scope = new Scope()
    const store = await start(tier)
    await store.protect()
    const address = [store.server.address]
    const password_file = join(tier.directory, 'password')
    writeFileSync(password_file, 'sesame\n')
    const stranger = await registrar(scope, 'a', { address })
    await expect(stranger.set(1)).rejects.toThrow(`providers.${registry}.user`)
    const user = await registrar(scope, 'a', { address, user: 'muster', password_file })
    await user.set(1)
    await expect(stranger.set(1)).rejects.toThrow(`providers.${registry}.user`)
    await expect(stranger.set()).rejects.toThrow(`providers.${registry}.user`)
    await user.set()
  })
})

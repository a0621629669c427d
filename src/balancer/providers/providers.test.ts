/** Tests a load balancer with several providers, using real files. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, expect, test } from 'vitest'
import { fakeWorld } from '../../../test/support/fake-world.ts'
import { NO_ACCESS } from '../../../test/support/provider-conformance.ts'
import {
  Scope,
  createSentenceFormatter,
  silentLog,
  systemClock,
  systemRandom,
} from '../../base/tools/index.ts'
import { loadConfig } from '../../config/index.ts'
import { balancer } from '../haproxy/config/schema.ts'
import type { WantedServer } from '../pool/index.ts'
import { until } from '../../../test/harness/wait.ts'
import { ROUTE_ALERTS } from '../routes/sentences.ts'
import { Providers, PROVIDER_STARTERS } from './index.ts'
import { REGISTRY_ALERTS } from './sentences.ts'

const toSentence = createSentenceFormatter({ code: { ...REGISTRY_ALERTS, ...ROUTE_ALERTS } })

let directory: string
let file: string
beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'providers-'))
  file = join(directory, 'servers.json')
})
afterEach(() => rmSync(directory, { recursive: true }))

const write = (...targets: string[]) => writeFileSync(file, JSON.stringify([{ targets }]))

function ofMember(host: number, liveness: WantedServer['liveness']): WantedServer {
  const name = `web-${host}`
  return {
    pool: 'web',
    name,
    host: name,
    ip: `10.0.0.${host}`,
    port: 80,
    weight: 1,
    state: 'ready',
    liveness,
  }
}

/**
 * Starts the providers as an agent does, and stops them again.
 * @returns the servers and alerts that the providers reported
 */
async function run(from: object | undefined, members: readonly WantedServer[] = []) {
  await using scope = new Scope()
  const cluster = {
    source: { provider: 'cluster' },
    list: () => ({ servers: members }),
    onChange: () => () => undefined,
  }
  const deps = {
    clock: systemClock,
    log: silentLog,
    random: systemRandom,
    access: NO_ACCESS,
    starters: { ...PROVIDER_STARTERS, etcd: PROVIDER_STARTERS.file as never }, // The file provider stands in for etcd.
    ip: '10.0.0.100',
    path: join(directory, 'lists.json'),
    findTrustProblem: () => undefined,
  }
  const providers = await Providers.start([cluster], deps, scope)
  await providers.configure(balancer.parse({ pools: { web: { from } } }))
  await until(() => !providers.alerts().map(toSentence).join().includes('not been read yet'))
  const { servers, lists } = providers.list()
  return {
    servers: servers.map(({ name, liveness, source }) => `${source?.provider} ${name} ${liveness}`),
    unread: lists.get('web')?.unread,
    alerts: providers.alerts().map(toSentence),
  }
}

test('after a restart, the agent uses the saved list if the file is gone, but still treats the file as unread', async () => {
  write('10.0.0.1:80')
  expect((await run({ file })).unread).toBeUndefined()
  rmSync(file)
  for (const _restart of [1, 2])
    expect(await run({ file })).toEqual({
      servers: ['file 10.0.0.1:80 alive'],
      unread: file,
      alerts: [expect.stringMatching(/servers.json.*: it does not exist.* 1 server/)],
    })
})

test('a server that was removed from the file or the settings while no agent was running becomes unlisted', async () => {
  write('10.0.0.1:80')
  await run({ file, cluster: true })
  write('10.0.0.2:80')
  expect((await run({ file, cluster: true })).servers).toEqual([
    'file 10.0.0.2:80 alive',
    'file 10.0.0.1:80 unlisted',
  ])
  expect((await run(undefined)).servers).toEqual(['file 10.0.0.2:80 unlisted'])
})

test("a running member's announcement takes precedence over a file entry with the same address", async () => {
  write('10.0.0.1:80', '10.0.0.2:80', '10.0.0.3:80')
  const members = [ofMember(1, 'alive'), ofMember(2, 'withdrawn'), ofMember(3, 'left')]
  const { servers } = await run({ file, cluster: true }, members)
  expect(servers.filter(server => server.startsWith('file'))).toEqual(['file 10.0.0.3:80 alive'])
})

test("a member cannot join a pool that doesn't use the cluster, and entries that have no effect are reported", async () => {
  write('10.0.0.1:80', '10.0.0.1:80', 'no:port')
  const { servers, alerts } = await run({ file }, [ofMember(2, 'alive')])
  expect(servers).toEqual(['file 10.0.0.1:80 alive', 'cluster web-2 unlisted'])
  expect(alerts).toEqual([
    expect.stringContaining('"no:port" is not HOST:PORT'),
    expect.stringContaining('a second entry for 10.0.0.1:80'),
    expect.stringMatching(/^web-2 was not added to pool web/),
  ])
})

test("an alert warns that a member cannot drain if its address is listed in a pool that doesn't use the cluster", async () => {
  write('10.0.0.1:80')
  const { alerts } = await run({ file }, [ofMember(1, 'alive')])
  expect(alerts).toEqual([expect.stringMatching(/web-1 cannot drain before a restart.*cluster: true/)])
})

test("a pool needs a source of servers, labels need the cluster, and no service's user may be able to change a provider's files", () => {
  const load = (pools: object, more: object = {}, labels: object = {}) => {
    const textOf = () => JSON.stringify({ balancer: { pools, labels }, ...more })
    const writer = {
      path: '/srv/app',
      user: 'app',
      uid: 1000,
      gid: 1000,
      sharedWith: 'nobody',
    } as const
    const world = {
      ...fakeWorld({}),
      writerOf: (path: string) => (path.startsWith('/srv/app') ? writer : undefined),
    }
    return loadConfig({ files: [{ kind: 'file', path: '/etc/muster/muster.yaml' }], textOf }, world)
  }
  const pools = { web: { from: { file: 'servers.json' } } }
  const services = { web: { command: 'serve', user: 'app' } }
  expect(load(pools, { services }).balancer?.pools['web']?.from).toEqual({
    file: '/etc/muster/servers.json',
    loopback: false,
    cluster: false,
  })
  expect(() => load({ web: { from: {} } })).toThrow('does not name any source of servers')
  expect(() => load(pools, {}, { pools: 'web' })).toThrow('includes "cluster: true"')
  expect(() => load({ web: { from: { file: '/srv/app/servers.json' } } }, { services })).toThrow(
    'balancer.pools.web.from.file: user app of service web can change /srv/app,',
  )
  for (const key of ['kubeconfig', 'token_file'])
    expect(() => load(pools, { services, providers: { kubernetes: { [key]: '/srv/app/x' } } })).toThrow(
      `providers.kubernetes.${key}: root uses /srv/app/x`,
    )
})

test("a registry cannot point a pool at the load balancer's loopback addresses unless the operator allows it", async () => {
  write('10.0.0.1:80', '127.0.0.1:2375', '[::1]:2375', '[::ffff:127.0.0.2]:2375')
  const { servers, alerts } = await run({ etcd: file })
  expect(servers).toEqual(['file 10.0.0.1:80 alive'])
  expect(alerts.join()).toContain('add loopback: true')
  expect((await run({ etcd: file, loopback: true })).servers).toHaveLength(4)
  expect((await run({ file })).servers).toHaveLength(4)
})

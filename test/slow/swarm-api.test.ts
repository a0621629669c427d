/** Tests the `swarm` provider and its workload against a real Swarm of two Docker hosts. */
import { once } from 'node:events'
import { copyFileSync, mkdirSync } from 'node:fs'
import { createServer, type RequestListener, request } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { buffer } from 'node:stream/consumers'
import { afterAll, afterEach, beforeAll, describe, expect, onTestFinished, test } from 'vitest'
import { makeCertificate } from '../harness/certificates.ts'
import { EMPTY_IMAGE } from '../harness/host-engines.ts'
import { MANAGER, openSwarmHosts, OVERLAY, Swarm, WORKER } from '../harness/swarm.ts'
import { Tier } from '../harness/tier.ts'
import { eventually, until } from '../harness/wait.ts'
import { Scope, silentLog, systemClock, systemRandom } from '../../src/base/tools/index.ts'
import type { PoolContext } from '../../src/balancer/providers/provider.ts'
import { followRegistry } from '../../src/balancer/providers/registry-provider.ts'
import { createSwarmRegistry } from '../../src/balancer/providers/swarm/swarm-provider.ts'

const HOST_PORT = '--publish=mode=host,target=3000'
/** The host number of the test process's own address. */
const OWN = 254
const { signal } = new AbortController()

let swarm: Swarm
let tier: Tier

describe("with Docker's API on a port without TLS", () => {
  beforeAll(async () => {
    tier = await Tier.open(await openSwarmHosts())
    swarm = new Swarm(tier)
    await swarm.start(['--insecure-registry=10.77.0.0/16'])
  })
  afterEach(async () => {
    for (const id of (await swarm.docker('service ls --quiet')).split('\n').filter(Boolean))
      await swarm.docker(`service rm ${id}`)
  })
  afterAll(() => tier[Symbol.asyncDispose]())

  test('a service is matched only by its exact name, not by a prefix of its name or ID', async () => {
    await swarm.createService('web-admin', '--replicas=0')
    const id = await swarm.docker('service inspect --format={{.ID}} web-admin')
    for (const name of ['web', id.slice(0, 2)])
      expect(await problemOf(name)).toContain(`Swarm has no service named ${name};`)
  })

  test("the pool's port is chosen among several published ports, and an unreachable task is reported with a remedy", async () => {
    const ports = ['9090,published=19090', '3000,published=13000,protocol=udp', '3000,published=13001']
    const publish = ports.map(port => `--publish=mode=host,target=${port}`)
    await swarm.createService('ports', '--mode=global', ...publish)
    await swarm.createService('hidden', `--network=${OVERLAY}`)
    await swarm.createService('direct', '--network=host', '--constraint=node.role==worker')
    await untilListed(
      await follow('ports'),
      [MANAGER, WORKER].map(host => `${tier.ip(host)}:13001 ready`),
    )
    await untilListed(await follow('direct'), [`${tier.ip(WORKER)}:3000 ready`])
    await untilListed(await follow('hidden', {}, OVERLAY), [/^10\.99\.\d+\.\d+:3000 ready$/])
    await untilListed(await follow('hidden'), [
      /^"hidden\.1\.\w+" is unreachable: publish port 3000 .*"site"/,
    ])
    await untilListed(await follow('hidden', {}, 'other'), [
      /has no address on other \(its networks: "site"\)/,
    ])
    const wrongPort = /does not publish the pool's port 80, only 3000 and 9090/
    await untilListed(await follow('ports', { port: 80 }), [wrongPort, wrongPort])
  })

  test("a service without replicas has no servers and no warning, but a service that can't start reports why", async () => {
    await swarm.createService('web', '--replicas=3', HOST_PORT)
    await swarm.createService('stuck', '--constraint=node.labels.gpu==yes')
    const provider = await follow('web')
    await untilListed(provider, [/ready/, /ready/, /ready/])
    await swarm.docker('service scale --detach web=0')
    await untilListed(provider, [])
    await until(() => provider.alerts?.().length === 0)
    const stuck = await follow('stuck')
    await until(() => JSON.stringify(stuck.alerts?.()).includes('no suitable node'))
  })

  test("all pools share one request that skips old tasks, and removing a service doesn't disturb the others", async () => {
    const names = ['a', 'b', 'c']
    for (const name of names) await swarm.createService(name, HOST_PORT)
    const urls: string[] = []
    const settings = await behindRelay(({ url = '' }) => void urls.push(decodeURIComponent(url)))
    const [a, b, c] = await Promise.all([
      follow('a', { settings }),
      follow('b', { settings }),
      follow('c', { settings }),
    ])
    for (const provider of [a, b, c]) await untilListed(provider, [/ready/])
    const round = /^\/tasks\?filters={"service":{("\w+":true,?){3}},"desired-state":{"running":true}}$/
    await until(() => urls.slice(-4).every(url => round.test(url)))

    let changes = 0
    b.onChange(() => changes++)
    const lists: unknown[] = []
    a.onChange(() => lists.push(a.list()))
    await swarm.docker('service rm a')
    await until(() => 'unknown' in a.list())
    expect(lists.at(-2)).toMatchObject({ servers: [] })
    expect(changes).toBe(0)
  })

  test('a dead address and a worker node are skipped, and each is reported if it is the only address', async () => {
    await swarm.createService('web', HOST_PORT)
    const address = [`${tier.ip(1)}:2375`, swarm.addressOf(WORKER), swarm.addressOf(MANAGER)]
    await untilListed(await follow('web', { settings: { swarm: { address } } }), [/ready/])
    const problemWith = (env: Record<string, string>) =>
      problemOf('web', { settings: {}, env: { DOCKER_HOST: swarm.addressOf(MANAGER), ...env } })
    expect(await problemWith({ DOCKER_HOST: `tcp://${tier.ip(1)}` })).toMatch(
      /:2375 refused the connection/,
    )
    expect(await problemWith({ DOCKER_HOST: swarm.addressOf(WORKER) })).toMatch(
      /not a swarm manager.*address to the addresses of the manager nodes/,
    )
    expect(await problemWith({ DOCKER_API_VERSION: '1.999' })).toMatch(
      /too new.*unset DOCKER_API_VERSION/,
    )
    const dockerSocket = swarm.engines.socketOf(MANAGER)
    await untilListed(await follow('web', { settings: {}, dockerSocket }), [/ready/])
  })

  test('scaling changes only the replica count, and preserves large numbers, running tasks and the registry password', async () => {
    const passwords: string[] = []
    const registry = await serve(({ headers: { authorization } }, response) => {
      if (authorization !== undefined) passwords.push(atob(authorization.slice('Basic '.length)))
      response.writeHead(401, { 'www-authenticate': 'Basic realm="test"' }).end()
    })
    const image = `${registry}/app`
    await swarm.docker('tag', EMPTY_IMAGE, image)
    const odd = [
      '--restart-max-attempts=9223372036854775807',
      '--label=a=1 "2" \\',
      '--sysctl=net.core.somaxconn=200',
    ]
    await swarm.createService(
      'web',
      '--replicas=0',
      '--constraint=node.role==manager',
      HOST_PORT,
      ...odd,
    )
    const api = (path: string) => `http://${swarm.addressOf(MANAGER).slice('tcp://'.length)}${path}`
    const read = async () => {
      const text = await (await fetch(api('/services/web'))).text()
      const spec = /"Spec":(.*?),"(PreviousSpec|Endpoint)":/.exec(text)?.[1] ?? ''
      return { spec, index: /"Index":(\d+)/.exec(text)?.[1] }
    }
    const headers = {
      'x-registry-auth': btoa('{"username":"u","password":"secret"}'),
      'content-type': 'application/json',
    }
    const spec = (await read()).spec.replace(EMPTY_IMAGE, image).replace('"Replicas":0', '"Replicas":1')
    const post = async () => {
      const url = api(`/services/web/update?version=${(await read()).index}`)
      return (await fetch(url, { method: 'POST', headers, body: spec })).text()
    }
    await eventually(post, response => response.includes('Warnings'))
    // This old API version doesn't know sysctls, so scaling with it could drop them from the service.
    const context = { env: { DOCKER_API_VERSION: '1.39' } }
    const provider = await follow('web')
    await untilListed(provider, [/ready/])
    const [first = ''] = listed(provider)
    const { workload } = registryOf('web', context)
    await eventually(
      () => workload.observe(signal),
      ({ deployment }) => deployment === undefined,
    )
    passwords.length = 0

    await workload.scaleTo(2, signal)
    await untilListed(provider, [/ready/, /ready/])
    expect(spec).toContain('9223372036854775807')
    expect((await read()).spec).toBe(spec.replace('"Replicas":1', '"Replicas":2'))
    expect(listed(provider)).toContain(first)
    expect(passwords).toContain('u:secret')
  })

  test("a change that someone else makes between Muster's read and its update is kept", async () => {
    await swarm.createService('web', '--replicas=0')
    let posts = 0
    const settings = await behindRelay(async ({ method }) => {
      if (method === 'POST' && posts++ === 0)
        await swarm.docker('service update --detach --label-add=a=b web')
    })
    await registryOf('web', { settings }).workload.scaleTo(1, signal)
    const format = '--format={{.Spec.Labels.a}},{{.Spec.Mode.Replicated.Replicas}}'
    expect(await swarm.docker(`service inspect ${format} web`)).toBe('b,1')
  })

  test('an update, a paused update, another autoscaler, a global service and a missing permission are each reported', async () => {
    await swarm.createService(
      'web',
      '--replicas=2',
      '--update-delay=1h',
      '--label=swarm.autoscaler=true',
      HOST_PORT,
    )
    await untilListed(await follow('web'), [/ready/, /ready/])
    const { workload } = registryOf('web')
    const untilIn = (wanted: string) =>
      eventually(
        () => workload.observe(signal),
        ({ deployment }) => deployment === wanted,
      )
    expect(await workload.observe(signal)).toEqual({
      name: 'service web',
      replicas: 2,
      autoscaler: 'the autoscaler enabled by the label swarm.autoscaler',
    })
    const settings = await behindRelay(({ method }) => (method === 'POST' ? 403 : undefined))
    await expect(registryOf('web', { settings }).workload.scaleTo(3, signal)).rejects.toThrow(
      /403; Muster needs permission to POST \/services/,
    )

    await swarm.docker('service update --detach --force web')
    await untilIn('a rolling update')
    await swarm.docker('service update --detach --entrypoint=/missing web')
    await untilIn('a paused update')
    await expect(workload.scaleTo(3, signal)).rejects.toThrow('service web is in a paused update')
    await swarm.docker(
      'service update --detach --force --rollback-delay=1h --update-failure-action=rollback web',
    )
    await eventually(
      () => workload.observe(signal),
      ({ deployment = '' }) => deployment.endsWith('rollback'),
    )

    await swarm.createService('each', '--mode=global', '--constraint=node.labels.gpu==yes')
    await expect(registryOf('each').workload.observe(signal)).rejects.toThrow(
      /service each is a global service/,
    )
  })

  test('the task of a node that is down stays listed as lost until another task replaces it', async () => {
    await swarm.createService('web', '--replicas=2', '--replicas-max-per-node=1', HOST_PORT)
    await swarm.createService('moves', '--replicas=2', HOST_PORT)
    const provider = await follow('web')
    const moves = await follow('moves')
    const on = (host: number, state: string) => new RegExp(`^${tier.ip(host)}:\\d+ ${state}$`)
    for (const each of [provider, moves])
      await untilListed(each, [on(MANAGER, 'ready'), on(WORKER, 'ready')])
    await swarm.engines.kill(WORKER)
    await untilListed(provider, [on(MANAGER, 'ready'), on(WORKER, 'lost')])
    await untilListed(await follow('web'), [on(MANAGER, 'ready'), on(WORKER, 'lost')])
    await untilListed(moves, [on(MANAGER, 'ready'), on(MANAGER, 'ready')])
  })
})

test("TLS with a client certificate can be configured with Docker's environment variables or in the settings", async () => {
  await using opened = await Tier.open(await openSwarmHosts())
  swarm = new Swarm(opened)
  tier = opened
  const files = await makeCertificate(tier, [tier.ip(MANAGER)])
  const { ca_file, cert_file, key_file } = files
  await swarm.start([
    '--tlsverify',
    `--tlscacert=${ca_file}`,
    `--tlscert=${cert_file}`,
    `--tlskey=${key_file}`,
  ])
  await swarm.createService('web', HOST_PORT)
  const address = [swarm.addressOf(MANAGER)]
  await untilListed(await follow('web', { settings: { swarm: { address, ...files } } }), [/ready/])
  expect(await problemOf('web')).toMatch(/set DOCKER_TLS_VERIFY|closed the connection/)

  const directory = join(tier.directory, 'certificates')
  mkdirSync(directory)
  const env = {
    DOCKER_HOST: swarm.addressOf(MANAGER),
    DOCKER_TLS_VERIFY: '1',
    DOCKER_CERT_PATH: directory,
  }
  expect(await problemOf('web', { settings: {}, env })).toMatch(/ca\.pem does not exist/)
  copyFileSync(ca_file, join(directory, 'ca.pem'))
  expect(await problemOf('web', { settings: {}, env })).toMatch(
    /client certificate|closed the connection/,
  )
  copyFileSync(cert_file, join(directory, 'cert.pem'))
  copyFileSync(key_file, join(directory, 'key.pem'))
  await untilListed(await follow('web', { settings: {}, env }), [/ready/])
})

test('a second manager returns the same list, and losing the leader is an error rather than an empty list', async () => {
  await using opened = await Tier.open(await openSwarmHosts())
  swarm = new Swarm(opened)
  tier = opened
  await swarm.start()
  await swarm.createService('web', '--mode=global', HOST_PORT)
  await swarm.docker(`node promote ${await swarm.nodeId(WORKER)}`)
  const provider = await follow('web', { settings: { swarm: { address: [swarm.addressOf(WORKER)] } } })
  await untilListed(
    provider,
    [MANAGER, WORKER].map(host => new RegExp(`^${tier.ip(host)}:\\d+ ready`)),
  )
  const lists: object[] = []
  provider.onChange(() => lists.push(provider.list()))
  await swarm.engines.kill(MANAGER)
  await untilListed(provider, [/does not have a leader|did not answer within/])
  expect(lists.filter(list => !('unknown' in list))).toEqual([])
})

type Followed = Awaited<ReturnType<typeof followRegistry>>

function contextOf(more: Partial<PoolContext>): PoolContext {
  return {
    clock: systemClock,
    random: systemRandom,
    log: silentLog,
    settings: { swarm: { address: [swarm.addressOf(MANAGER)] } },
    env: { HOME: tier.directory },
    dockerSocket: '/missing',
    pool: 'web',
    port: 3000,
    usesTls: false,
    lastServers: [],
    isSameList: true,
    findTrustProblem: () => undefined,
    ...more,
  }
}

function registryOf(service: string, more: Partial<PoolContext> = {}, network?: string) {
  return createSwarmRegistry({ service, network }, contextOf(more))
}

/** Starts a provider that is stopped when the test finishes. */
function follow(service: string, more: Partial<PoolContext> = {}, network?: string): Promise<Followed> {
  const scope = new Scope()
  onTestFinished(() => scope[Symbol.asyncDispose]())
  return followRegistry(registryOf(service, more, network), contextOf(more), scope)
}

function problemOf(service: string, more: Partial<PoolContext> = {}): Promise<string> {
  const lists = registryOf(service, more).watch(signal)[Symbol.asyncIterator]()
  return lists.next().then(() => 'none', String)
}

/** Returns one line per server, sorted, followed by one line per refused entry. */
function listed(provider: Followed): string[] {
  const list = provider.list()
  if ('unknown' in list) return [list.unknown]
  const servers = list.servers.map(
    ({ ip, port, state, liveness }) => `${ip}:${port} ${liveness === 'failed' ? 'lost' : state}`,
  )
  return [...servers.sort(), ...(list.refused ?? [])]
}

async function untilListed(provider: Followed, wanted: readonly (string | RegExp)[]): Promise<void> {
  await eventually(
    () => listed(provider),
    lines => lines.length === wanted.length && wanted.every((line, index) => lines[index]?.match(line)),
  )
}

/** Starts an HTTP server that is closed when the test finishes, and returns its `ip:port`. */
async function serve(listener: RequestListener): Promise<string> {
  const server = createServer(listener).listen(0, tier.ip(OWN))
  onTestFinished(() => server.close().closeAllConnections())
  await once(server, 'listening')
  return `${tier.ip(OWN)}:${(server.address() as AddressInfo).port}`
}

/**
 * Starts a proxy in front of the Swarm manager, and returns provider settings that point to the proxy.
 * @param before is called for each request. If it returns a number, the proxy refuses the request with
 *   that status
 */
async function behindRelay(before: (incoming: Parameters<RequestListener>[0]) => unknown) {
  const socketPath = swarm.engines.socketOf(MANAGER)
  const relay = async (...[incoming, response]: Parameters<RequestListener>) => {
    const status = await before(incoming)
    if (typeof status === 'number') return void response.writeHead(status).end()
    const { method, url: path, headers } = incoming
    // Send the body in one write, because Docker may close the connection as soon as it has the whole
    // body.
    const body = await buffer(incoming)
    const outgoing = request({ socketPath, method, path, headers }, answer =>
      answer.pipe(response.writeHead(answer.statusCode ?? 502, answer.headers)),
    )
    outgoing.on('error', () => response.destroy()).end(body)
  }
  return { swarm: { address: [await serve((...args) => void relay(...args))] } }
}

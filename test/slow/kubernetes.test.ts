/** Tests the `kubernetes` provider against the real API server and controllers. */
// @module-tag slow
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { basename, join } from 'node:path'
import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import { DEPLOYMENTS, type Kubernetes, PODS, SERVICES, SLICES } from '../harness/kubernetes.ts'
import { Tier } from '../harness/tier.ts'
import { eventually } from '../harness/wait.ts'
import {
  formatAddress,
  Scope,
  silentLog,
  systemClock,
  systemRandom,
} from '../../src/base/tools/index.ts'
import type { ProviderSelection } from '../../src/balancer/pool/schema.ts'
import {
  type Provider,
  type RegistryAccess,
  PROVIDER_STARTERS,
} from '../../src/balancer/providers/index.ts'
import {
  addPod,
  addService,
  openHosts,
  ROLE,
  ROLE_WITHOUT_SCALE,
  startCluster,
} from '../support/kubernetes.ts'
import { registryConformance, untilServing, untilAlert } from '../support/registry-conformance.ts'

registryConformance(
  'Kubernetes',
  async tier => {
    const cluster = await startCluster(tier, ROLE_WITHOUT_SCALE)
    await addService(cluster, 'web')
    const list = (number: number) => addPod(cluster, `web-${number}`, [tier.ip(number)])
    return {
      from: { kubernetes: 'prod/web' },
      providers: { kubernetes: { kubeconfig: cluster.kubeconfig('muster') } },
      async add(number) {
        tier.web(`web-${number}`, number)
        await list(number)
        return `${tier.ip(number)}:3000`
      },
      drain: number => cluster.ask('DELETE', `${PODS}/web-${number}`),
      remove: number => cluster.remove(`web-${number}`),
      stop: number => tier.signal(`web-${number}-web`, 'KILL', number),
      kill: () => cluster.killServers(),
      async startEmpty() {
        await cluster.startEmpty()
        await cluster.apply(ROLE_WITHOUT_SCALE)
        await addService(cluster, 'web')
      },
      listAgain: list,
    }
  },
  { hosts: openHosts },
)

describe('in a shared Kubernetes cluster', () => {
  let tier: Tier
  let cluster: Kubernetes
  const signal = new AbortController().signal

  beforeAll(async () => {
    tier = await Tier.open(await openHosts())
    cluster = await startCluster(tier, ROLE)
    await addService(cluster, 'web')
    await addPod(cluster, 'web-2', [tier.ip(2)])
  })
  afterAll(() => tier[Symbol.asyncDispose]())

  function follow(
    scope: Scope,
    from: string | NonNullable<ProviderSelection['kubernetes']>,
    access?: Partial<RegistryAccess>,
  ) {
    const env = { KUBECONFIG: cluster.kubeconfig('muster') }
    const deps = {
      clock: systemClock,
      random: systemRandom,
      log: silentLog,
      findTrustProblem: () => undefined,
    }
    const pool = { pool: 'web', port: 3000, usesTls: false, lastServers: [], isSameList: true }
    return PROVIDER_STARTERS.kubernetes(
      typeof from === 'string' ? { service: from } : from,
      { ...deps, ...pool, settings: {}, env, dockerSocket: '', ...access },
      scope,
    )
  }

  /**
   * Returns everything that a user would see of the provider as one string: its servers, refused
   * entries and alerts.
   */
  function viewOf(provider: Provider): string {
    const listing = provider.list()
    if ('unknown' in listing) return listing.unknown
    const servers = listing.servers.map(
      server => `${server.name} ${formatAddress(server)} ${server.state}`,
    )
    const alerts = (provider.alerts?.() ?? []).map(alert => 'why' in alert && alert.why)
    return [...servers.sort(), ...(listing.refused ?? []), ...alerts].join('; ')
  }

  const untilShows = (provider: Provider, wanted: string | RegExp) =>
    eventually(
      () => viewOf(provider),
      view => (typeof wanted === 'string' ? view === wanted : wanted.test(view)),
    )

  const write = (name: string, content: string | object) => {
    const path = join(tier.directory, name)
    writeFileSync(path, typeof content === 'string' ? content : JSON.stringify(content))
    return path
  }

  const addDeployment = (name: string, app: string, replicas: number) =>
    cluster.ask('POST', DEPLOYMENTS, {
      metadata: { name },
      spec: { replicas, selector: { matchLabels: { name } }, template: cluster.podOf({ app, name }) },
    })

  test('a pod that is not ready or is terminating is drained, unless it is the last one that can serve', async () => {
    await using scope = new Scope()
    const provider = await follow(scope, 'life')
    await untilShows(provider, 'namespace prod has no such service')
    await addService(cluster, 'life')
    await untilShows(provider, 'no running pod has the labels "app=life"')
    await addPod(cluster, 'life-a', ['10.1.0.1'])
    await addPod(cluster, 'life-b', ['10.1.0.2'])
    await cluster.report('life-b', ['10.1.0.2'], false)
    await untilShows(provider, 'life-a 10.1.0.1:3000 ready; life-b 10.1.0.2:3000 draining')
    await cluster.report('life-b', ['10.1.0.2'])
    await cluster.ask('DELETE', `${PODS}/life-a`)
    await untilShows(provider, 'life-a 10.1.0.1:3000 draining; life-b 10.1.0.2:3000 ready')
    await cluster.report('life-b', ['10.1.0.2'], false)
    await untilShows(provider, 'life-a 10.1.0.1:3000 ready; life-b 10.1.0.2:3000 draining')
    await cluster.report('life-a', ['10.1.0.1'], false)
    await untilShows(provider, 'life-a 10.1.0.1:3000 draining; life-b 10.1.0.2:3000 draining')
  })

  test('a dual-stack pod is a single server, which uses the first IP family of its service', async () => {
    await using scope = new Scope()
    const spec = { selector: { app: 'dual' }, ipFamilyPolicy: 'RequireDualStack' }
    await addService(cluster, 'dual4', { ...spec, ipFamilies: ['IPv4', 'IPv6'] })
    await addService(cluster, 'dual6', { ...spec, ipFamilies: ['IPv6', 'IPv4'] })
    await addPod(cluster, 'dual-a', ['10.1.1.1', 'fd01::1'])
    await eventually(
      () => cluster.ask('GET', SLICES),
      slices => JSON.stringify(slices).match(/"name":"dual-a"/g)?.length === 4,
    )
    await untilShows(await follow(scope, 'dual4'), 'dual-a 10.1.1.1:3000 ready')
    await untilShows(await follow(scope, 'dual6'), 'dual-a [fd01::1]:3000 ready')
  })

  test("a port is chosen by its name or number in the service, and maps to each pod's own port", async () => {
    await using scope = new Scope()
    const http = { name: 'http', port: 80, targetPort: 'main' }
    const others = [
      { name: 'metrics', port: 9090 },
      { name: 'quic', port: 80, protocol: 'UDP' },
    ]
    await addService(cluster, 'ports', { ports: [...others, http] })
    await addPod(cluster, 'ports-a', ['10.1.2.1'], { ports: [{ name: 'main', containerPort: 3001 }] })
    await addPod(cluster, 'ports-b', ['10.1.2.2'], { ports: [{ name: 'main', containerPort: 3002 }] })
    await addPod(cluster, 'ports-c', ['10.1.2.3'])
    const withPort = (port: string | number) => follow(scope, { service: 'ports', port })
    const both = `ports-a 10.1.2.1:3001 ready; ports-b 10.1.2.2:3002 ready; "ports-c" has no port that matches the service's targetPort`
    const byNumber = await withPort(80)
    await untilShows(byNumber, both)
    await untilShows(await withPort('http'), both)
    await untilShows(await withPort(3001), /no port 3001, only 9090 \("metrics"\) and 80 \("http"\)/)
    await untilShows(
      await follow(scope, 'ports'),
      /has several ports: .*; choose one with from.kubernetes.port/,
    )
    await cluster.ask('PATCH', `${SERVICES}/ports`, {
      spec: { ports: [{ name: 'new', port: 80, targetPort: 3003 }] },
    })
    await untilShows(
      byNumber,
      /^ports-a 10.1.2.1:3003 ready; ports-b 10.1.2.2:3003 ready; ports-c \S+ ready$/,
    )
  })

  test('an endpoint in two slices is one server, and stays when one of them is deleted', async () => {
    await using scope = new Scope()
    await addService(cluster, 'manual', { selector: null })
    const provider = await follow(scope, 'manual')
    await untilShows(provider, /it has no selector/)
    const addSlice = (name: string, ...ips: string[]) =>
      cluster.ask('POST', SLICES, {
        metadata: { name, labels: { 'kubernetes.io/service-name': 'manual' } },
        addressType: 'IPv4',
        ports: [{ port: 81 }],
        endpoints: ips.map(ip => ({ addresses: [ip] })),
      })
    const ready = (...hosts: number[]) =>
      hosts.map(host => `10.1.3.${host}:81 10.1.3.${host}:81 ready`).join('; ')
    await addSlice('first', '10.1.3.1', '10.1.3.2')
    await addSlice('second', '10.1.3.2', '10.1.3.3')
    await untilShows(provider, ready(1, 2, 3))
    await cluster.ask('DELETE', `${SLICES}/first`)
    await untilShows(provider, ready(2, 3))
  })

  test('an ExternalName service is reported as a problem, but a service that is scaled to zero is not', async () => {
    await using scope = new Scope()
    await addService(cluster, 'far', {
      type: 'ExternalName',
      externalName: 'example.org',
      selector: null,
    })
    await untilShows(await follow(scope, 'far'), /ExternalName.*use from.dns/)
    await addService(cluster, 'asleep')
    await addDeployment('asleep', 'asleep', 0)
    await untilShows(await follow(scope, 'asleep'), '')
  })

  test("the deployment is found through the service's selector, and Muster doesn't guess if two deployments match", async () => {
    await using scope = new Scope()
    await addService(cluster, 'shop')
    const observe = async (deployment?: string) =>
      (await follow(scope, { service: 'shop', deployment })).workload?.observe(signal)
    await expect(observe()).rejects.toThrow('does not select the pods of any deployment')
    await addDeployment('shop-blue', 'shop', 0)
    await addDeployment('shop-green', 'shop', 1)
    await expect(observe()).rejects.toThrow('shop-blue and shop-green; choose one with')
    expect(await observe('shop-green')).toMatchObject({
      name: 'deployment prod/shop-green',
      replicas: 1,
    })
    await expect(observe('shop-red')).rejects.toThrow('namespace prod has no deployment shop-red')
    const { workload } = await follow(scope, 'shop')
    for (const name of ['shop-blue', 'shop-green']) {
      await cluster.ask('PATCH', `${SERVICES}/shop`, { spec: { selector: { name } } })
      expect(await workload?.observe(signal)).toMatchObject({ name: `deployment prod/${name}` })
    }
  })

  test('several kubeconfig files are merged, paths are relative to each file, and a client certificate works', async () => {
    await using scope = new Scope()
    const { ca_file, cert_file, key_file } = cluster.files
    mkdirSync(join(tier.directory, 'deeper'))
    const user = {
      'client-certificate': `../${basename(cert_file)}`,
      'client-key-data': readFileSync(key_file, 'base64'),
    }
    const contexts = [{ name: 'mine', context: { cluster: 'test', user: 'test', namespace: 'prod' } }]
    const first = write('deeper/first', { contexts, users: [{ name: 'test', user }] })
    const server = {
      server: cluster.url,
      'certificate-authority-data': readFileSync(ca_file, 'base64'),
    }
    const second = (more: object) =>
      write('second', {
        'current-context': 'other',
        clusters: [{ name: 'test', cluster: { ...server, ...more } }],
        users: [{ name: 'test', user: { token: 'wrong' } }],
      })
    const env = { KUBECONFIG: `/missing:${first}:${second({})}` }
    await untilShows(await follow(scope, 'web', { env }), /has no context "other"/)
    const access = { env, settings: { kubernetes: { context: 'mine' } } }
    await untilShows(await follow(scope, 'web', access), /^web-2 .* ready$/)
    second({ 'tls-server-name': 'other.example.org' })
    await untilShows(await follow(scope, 'web', access), /certificate for a different name/)
  })

  test('a dead address is skipped, and a wrong token or a missing permission is reported', async () => {
    await using scope = new Scope()
    const address = [`${tier.ip(3)}:6443`, cluster.url]
    const token_file = write('token', 'wrong-secret')
    const settings = { kubernetes: { address, token_file, ca_file: cluster.files.ca_file } }
    const provider = await follow(scope, 'prod/web', { settings, env: {} })
    expect(await untilShows(provider, /401.*wrong or expired/)).not.toContain('secret')
    write('token', 'muster')
    await untilShows(provider, /^web-2 .* ready$/)
    await untilShows(
      await follow(scope, 'default/web'),
      'system:serviceaccount:prod:muster needs permission to list endpointslices in namespace default',
    )
  })

  test('a load balancer in a pod needs no settings, and picks up the new token when the old one is revoked', async () => {
    const accounts = '/api/v1/namespaces/prod/serviceaccounts'
    const newToken = async () => {
      await cluster.ask('POST', accounts, { metadata: { name: 'muster' } })
      const made = await cluster.ask<{ status: { token: string } }>(
        'POST',
        `${accounts}/muster/token`,
        { spec: {} },
      )
      return write('secrets/token', made.status.token)
    }
    const secrets = join(tier.directory, 'secrets')
    const mounted = '/run/secrets/kubernetes.io/serviceaccount'
    mkdirSync(secrets)
    write('secrets/ca.crt', readFileSync(cluster.files.ca_file, 'utf8'))
    write('secrets/namespace', 'prod')
    await newToken()
    // These mounts exist only in the tier's mount namespace, so they don't affect the real `/run`.
    await tier.exec(
      'sh',
      '-c',
      `mount -t tmpfs tmpfs /run && mkdir -p ${mounted} && mount --bind ${secrets} ${mounted}`,
    )
    for (const host of [2, 3]) tier.web(`web-${host}`, host)
    const frontends = { http: { bind: ':8080', pool: 'web' } }
    const config = { balancer: { frontends, pools: { web: { from: { kubernetes: 'web' } } } } }
    const env = { KUBERNETES_SERVICE_HOST: tier.ip(1), KUBERNETES_SERVICE_PORT: '6443', KUBECONFIG: '' }
    const balancer = tier.muster('lb', 1, config, env)
    await untilServing(balancer, [`${tier.ip(2)}:3000`])
    await cluster.ask('DELETE', `${accounts}/muster`)
    await untilAlert(balancer, /401/)
    await newToken()
    await addPod(cluster, 'web-3', [tier.ip(3)])
    await untilServing(balancer, [`${tier.ip(2)}:3000`, `${tier.ip(3)}:3000`])
  })
})

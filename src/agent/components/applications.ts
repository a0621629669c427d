import { formatAddress, isLoopback, isPrivate } from '../../base/tools/index.ts'
import type { AccessRecord } from '../../balancer/haproxy/index.ts'
import { toMemberName } from '../../balancer/pool/index.ts'
import { type Handlers, NotFoundError } from '../../cluster/api/index.ts'
import { getCompletedDeployNumber, recordOf } from '../../cluster/tags/index.ts'
import { findRoutes } from '../../operator/diagnostics/index.ts'
import { AccessLogReader } from '../../balancer/metrics/index.ts'
import type { Backups } from '../../replicas/backups/index.ts'
import { aggregateVisits } from '../../replicas/rollout/index.ts'
import type { PoolTraffic } from '../../replicas/rollout/responses.ts'
import type { ServiceContext } from '../../replicas/applications/responses.ts'
import { DockerClient } from '../../base/docker/index.ts'
import { writeKeyringFile } from '../../gossip/serf/index.ts'
import type { Firewall } from '../../host/firewall/index.ts'
import {
  ensureNetwork,
  readCgroupParent,
  mergeEnvVariables,
  toVolumeUser,
  splitCommandLine,
} from '../../host/supervisor/index.ts'
import { askBalancersForVirtualIps } from '../../balancer/drain/index.ts'
import { listElectedAddresses } from '../../balancer/vip/schema.ts'
import {
  Applications,
  DataReports,
  describeSinglePointsOfFailure,
  UsageMeter,
} from '../../replicas/applications/index.ts'
import type { ConfigManager } from '../apply/config-manager.ts'
import type { BalancerWiring } from '../balancer/balancer-wiring.ts'
import { readProcessMemoryBytes } from '../drivers/usage.ts'
import type { NewNode } from './gossip.ts'

/**
 * Loads the releases that are installed on this host. The active releases don't change until
 * `startReleaseActivation` is called.
 */
export function openApplications(node: NewNode): Applications {
  const { state_dir: stateDir, run_dir: runDir, releaseSets } = node.config
  return new Applications({ ...node, stateDir, runDir, releaseSets })
}

/**
 * Starts activating releases. Also adds the API through which the host's root user approves (offers) a
 * release, and through which a deploy job then tests that release.
 */
export function startReleaseActivation(
  node: NewNode,
  applications: Applications,
  {
    configuring,
    balancing,
    firewall,
    backups,
  }: {
    configuring: ConfigManager
    balancing: BalancerWiring | undefined
    firewall: Firewall
    backups: Backups
  },
): void {
  const { config, serf, keyring, scope, components } = node
  const ending = new AbortController()
  applications.startControlLoop(
    async (name, releaseSet, user) => {
      if (ending.signal.aborted) throw new Error('the agent is stopping')
      await configuring.setReleaseSet(name, releaseSet, user)
    },
    ending.signal,
    scope,
  )
  const base64 = (key: Uint8Array | undefined) => key && Buffer.from(key).toString('base64')
  const data = new DataReports({
    stateDir: config.state_dir,
    dockerSocket: config.docker.socket,
    serf,
    peers: node.peers,
    isFenced: name => applications.reportOf(name).isFenced === true,
  })
  const usage = new UsageMeter({
    stateDir: config.state_dir,
    ip: serf.local().ip,
    dockerSocket: config.docker.socket,
    clock: node.clock,
    memoryBytesOf: readProcessMemoryBytes,
  })
  components.add({
    api: {
      'GET /internal/application': ({ application }) => ({
        application: applications.reportOf(application),
        node: node.node,
        ip: serf.local().ip,
        port: serf.local().port,
        isBalancer: balancing !== undefined,
        ...(balancing && findFrontendPorts(balancing)),
        withApplication: serf
          .members()
          .filter(member => getCompletedDeployNumber(member, application) !== undefined)
          .map(({ name }) => name),
        applicationsByMember: Object.fromEntries(
          serf
            .members()
            .map(member => [
              member.name,
              [...recordOf(member).deploys.keys()].filter(name =>
                applications.hasServicesInCluster(name),
              ),
            ]),
        ),
        hasOwnSettings:
          configuring.active.services.some(spec => spec.application === undefined) ||
          configuring.active.balancer?.writtenSettings?.some(([key, pool]) => key === 'pools' && pool),
        hasFailoverHook: balancing && balancing.settings().failover.hook !== null,
        stateDir: config.state_dir,
        dockerSocket: config.docker.socket,
        clusterKey: base64(keyring?.primary),
        balancerKey: base64(config.cluster.balancer_key),
      }),
      'POST /internal/offer': async ({
        application,
        number,
        user = 'operator',
        isReplaced,
        ...deploy
      }) => {
        await configuring.checkReleaseSet(
          application,
          applications.releaseSetAfter(application, deploy),
        )
        if (isReplaced) await applications.reload(application)
        if (number !== undefined)
          await applications.recordOffer(application, { ...deploy, number, user })
        return {}
      },
      'GET /internal/single-points': async ({ application }) => {
        const all = [...applications.activeReleases()].filter(
          ([name]) => name === (application ?? name),
        )
        const hasFailover = balancing
          ? listElectedAddresses(balancing.settings()).length > 0
          : await askBalancersForVirtualIps(serf, node.peers).then(
              ({ addresses }) => addresses.length > 0,
              () => false,
            )
        const isPublic = ({ ip }: { ip: string }) => !isPrivate(ip) && !isLoopback(ip)
        const others = serf
          .members()
          .filter(({ name, status }) => name !== node.node && status === 'alive')
        return {
          lines: describeSinglePointsOfFailure(new Map(all), hasFailover, {
            volumes: backups.volumes(),
            nowMs: node.clock.wallMs(),
          }),
          publicMembers: others.filter(isPublic).map(({ name }) => name),
        }
      },
      'GET /internal/volumes': ({ application, isQuick }) =>
        data.fetchClusterVolumes(application, isQuick),
      'GET /internal/own-volumes': async ({ application, isQuick }) => ({
        volumes: await data.listLocalVolumes(application, isQuick),
      }),
      'GET /internal/own-usage': ({ application }) => usage.read(application),
      'POST /internal/firewall': () => firewall.update().then(() => ({})),
      'POST /internal/forget': ({ application }) => applications.forget(application).then(() => ({})),
      'POST /internal/cluster-key': async ({ body: { phase, key: text } }) => {
        const path = config.cluster.keyring
        if (keyring === undefined || path === undefined)
          throw new NotFoundError('this cluster has no key')
        const key = Buffer.from(text, 'base64')
        keyring.install(key)
        if (phase !== 'install') keyring.use(key)
        for (const old of phase === 'only' ? keyring.keys.slice(1) : []) keyring.remove(old)
        await writeKeyringFile(path, keyring)
        return {}
      },
      'POST /internal/lease': request => applications.handleLeaseRequest(request),
      'GET /internal/service-context': ({ service }) => buildServiceContext(node, service, firewall),
      ...(balancing && createCanaryHandlers(node, balancing)),
    },
    alerts: () => applications.alerts(),
    prepareToLeave: () => ending.abort(),
    stop: how => {
      ending.abort()
      if (how === 'stop') applications.removeWorkersMarkers()
    },
  })
}

/**
 * Returns the HTTP and HTTPS ports of the first frontend that listens for HTTP. A port is undefined if
 * there is none.
 */
export function findFrontendPorts(balancing: BalancerWiring) {
  const frontends = Object.values(balancing.settings().frontends)
  const frontend = frontends.find(({ bind, mode }) => bind.length > 0 && mode !== 'tcp')
  const portOf = (binds: readonly string[] = []) =>
    Number(/:(\d+)(?: |$)/.exec(binds[0] ?? '')?.[1]) || undefined
  return { httpPort: portOf(frontend?.bind), httpsPort: portOf(frontend?.tls?.bind) }
}

/** Returns the API handlers that a deploy job uses to evaluate a new release on this load balancer. */
function createCanaryHandlers(
  { serf, supervisor }: NewNode,
  balancing: BalancerWiring,
): Partial<Handlers> {
  const { balancer } = balancing
  const accessLog = new AccessLogReader(supervisor, balancer)
  const serversOf = (pools: readonly string[]) =>
    [...new Set(pools)]
      .flatMap(pool => balancer.status(pool).pools)
      .flatMap(({ name: pool, servers }) => servers.map(server => ({ ...server, pool })))
  return {
    'GET /internal/pool-traffic': ({ pools, after }): PoolTraffic => {
      const names = pools.split(',')
      const { requests = [], position } = accessLog.readAfter(after) ?? {}
      const poolRequests = requests.filter(({ pool }) => names.includes(pool))
      return {
        servers: serversOf(names).map(server => ({
          pool: server.pool,
          node: toMemberName(server),
          address: formatAddress(server),
          isReady: server.state === 'ready',
        })),
        visits: aggregateVisits(
          after === undefined ? keepRequestsOfCurrentServers(poolRequests, balancing) : poolRequests,
        ),
        position,
      }
    },
    'POST /internal/own-request': async ({ pool, address, host, path, isHttps = false }) => {
      const server = serversOf([pool]).find(each => formatAddress(each) === address)
      if (server === undefined) throw new NotFoundError('that pool has no such server')
      const ownHost = formatAddress(serf.local()).replace(/:\d+$/, '')
      const first = new URL(`${isHttps ? 'https' : 'http'}://${host ?? ownHost}${path}`)
      let canSend = true
      const send = async (url: URL, cookie: string) => {
        // Use the original path for the first request, because `URL` normalizes paths and a client's
        // request must be replayed exactly.
        const target = url === first ? path : url.pathname + url.search
        const request = { host: url.host, path: target, isHttps: url.protocol === 'https:', cookie }
        const response = await balancer.sendOwnRequest({ ...server, ...request })
        canSend = response !== undefined
        return response ?? { status: 0, headers: {} }
      }
      const follows = (url: URL) =>
        url.hostname === first.hostname &&
        findRoutes(balancing.settings(), url.hostname, url.pathname).every(each => each.pool === pool)
      const { followRedirects } = await import('../../balancer/probes/index.ts')
      const { status } = await followRedirects(first, send, follows)
      return { status: canSend ? status : undefined }
    },
  }
}

/**
 * Drops the requests that were handled by an earlier server that had the same address as a current one.
 * Otherwise, the errors of a failed deploy would count as the normal error rate, against which the next
 * release is compared.
 */
function keepRequestsOfCurrentServers(
  requests: readonly AccessRecord[],
  { metrics }: BalancerWiring,
): AccessRecord[] {
  const byServer = Map.groupBy(requests, ({ pool, address }) => `${pool} ${address}`)
  return [...byServer.values()].flatMap(all => {
    const [{ pool, address = '' }] = all as [AccessRecord]
    return all.slice(
      Math.max(0, all.length - (metrics.serverSeries(pool, address)?.totals.requests ?? 0)),
    )
  })
}

async function buildServiceContext(
  { node, config, supervisor }: NewNode,
  service: string,
  firewall: Firewall,
): Promise<ServiceContext> {
  const spec = supervisor.configuredServices('configuration').find(({ name }) => name === service)
  if (spec === undefined) throw new NotFoundError(`${node} has no service ${service}`)
  const { application, user, cwd, writableLayer, image, volumes, networks } = spec
  const entrypoint = spec.entrypoint === undefined ? undefined : splitCommandLine(spec.entrypoint)
  const dockerSocket = config.docker.socket
  // `muster run` must not use a lost volume or follow a planted symlink, just as the service itself can't.
  const { mounts, lines, volumes: own } = toVolumeUser(spec, dockerSocket)
  await own?.admitBindMounts(lines)
  for (const { volume } of mounts) await own?.open(volume)
  const env = mergeEnvVariables(spec)
  const docker = new DockerClient(dockerSocket)
  const slice = await readCgroupParent(spec, docker)
  for (const network of networks ?? []) await ensureNetwork(docker, network)
  await firewall.update()
  const noNewPrivileges = spec.no_new_privileges
  return {
    application,
    slice,
    noNewPrivileges,
    user,
    cwd,
    writableLayer,
    hostPaths: spec.host_paths,
    env,
    image,
    entrypoint,
    volumes,
    networks,
    dockerSocket,
  }
}

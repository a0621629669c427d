import { formatAddress } from '../../base/tools/index.ts'
import { memberOf } from '../../balancer/pool/index.ts'
import { NotFoundError } from '../../cluster/api/index.ts'
import type { PoolErrors } from '../../replicas/deploy/responses.ts'
import type { ServiceContext } from '../../replicas/applications/responses.ts'
import { variablesOf, wordsOf } from '../../host/supervisor/index.ts'
import { Applications } from '../../replicas/applications/index.ts'
import type { Configuring } from '../apply/configuring.ts'
import type { Balancing } from '../balancer/balancing.ts'
import type { NewNode } from './gossip.ts'

/** Reads which releases this host has. They stay as they are until `followReleases`. */
export function openApplications(node: NewNode): Applications {
  const { state_dir: stateDir, run_dir: runDir, layers } = node.config
  return new Applications({ ...node, stateDir, runDir, layers })
}

/** Lets root offer releases, and lets the job of a deploy try them. */
export function followReleases(
  node: NewNode,
  applications: Applications,
  { configuring, balancing }: { configuring: Configuring; balancing: Balancing | undefined },
): void {
  const { config, serf, keyring, scope, components } = node
  const ending = new AbortController()
  applications.follow(
    async (name, layer, user) => {
      if (ending.signal.aborted) throw new Error('the agent is stopping')
      await configuring.setLayer(name, layer, user)
    },
    ending.signal,
    scope,
  )
  const base64 = (key: Uint8Array | undefined) => key && Buffer.from(key).toString('base64')
  components.add({
    api: {
      'GET /internal/application': ({ application }) => ({
        application: applications.reportOf(application),
        node: node.node,
        ip: serf.local().ip,
        port: serf.local().port,
        isBalancer: balancing !== undefined,
        ...(balancing && portsOf(balancing)),
        stateDir: config.state_dir,
        clusterKey: base64(keyring?.primary),
        balancerKey: base64(config.cluster.balancer_key),
      }),
      'POST /internal/offer': async ({ application, number, user = 'operator', ...deploy }) => {
        await configuring.checkLayer(application, applications.layerAfter(application, deploy))
        const databases = applications.touchedDatabases(application, deploy.release)
        if (number !== undefined) await applications.offer(application, { ...deploy, number, user })
        return { databases }
      },
      'POST /internal/lease': request => applications.lease(request),
      'GET /internal/service-context': ({ service }) => contextOf(node, service),
      ...(balancing && { 'GET /internal/pool-errors': ({ pool }) => errorsOf(node, balancing, pool) }),
    },
    alerts: () => applications.alerts(),
    prepareToLeave: () => ending.abort(),
    stop: how => {
      ending.abort()
      if (how === 'stop') applications.forgetWorkers()
    },
  })
}

function portsOf(balancing: Balancing) {
  const frontends = Object.values(balancing.settings().frontends)
  const frontend = frontends.find(({ bind, mode }) => bind.length > 0 && mode !== 'tcp')
  const portOf = (binds: readonly string[] = []) =>
    Number(/:(\d+)(?: |$)/.exec(binds[0] ?? '')?.[1]) || undefined
  return { httpPort: portOf(frontend?.bind), httpsPort: portOf(frontend?.tls?.bind) }
}

function errorsOf({ clock }: NewNode, balancing: Balancing, pool: string): PoolErrors {
  const { metrics, balancer } = balancing
  const { servers = [] } = balancer.status().pools.find(({ name }) => name === pool) ?? {}
  const { requests = 0, failed = 0 } = metrics.ofPool(pool)?.recentRequests(clock.nowMs()) ?? {}
  return {
    servers: servers.map(server => {
      const address = formatAddress(server)
      const totals = metrics.ofServer(pool, address)?.totals
      const counts = { requests: totals?.requests ?? 0, errors: totals?.errors ?? 0 }
      return { node: memberOf(server), address, ...counts }
    }),
    recent: { requests, errors: failed },
  }
}

function contextOf({ node, config, supervisor }: NewNode, service: string): ServiceContext {
  const spec = supervisor.wanted('configuration').find(({ name }) => name === service)
  if (spec === undefined) throw new NotFoundError(`${node} has no service ${service}`)
  const { user, cwd, writableLayer, image, volumes, networks } = spec
  const entrypoint = spec.entrypoint === undefined ? undefined : wordsOf(spec.entrypoint)
  const dockerSocket = config.docker.socket
  const env = variablesOf(spec)
  return { user, cwd, writableLayer, env, image, entrypoint, volumes, networks, dockerSocket }
}

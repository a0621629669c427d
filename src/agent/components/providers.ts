import { join } from 'node:path'
import { componentLog } from '../../base/tools/index.ts'
import { type AgentConfig, findTrustProblem, systemHostAccess } from '../../config/index.ts'
import {
  GossipProvider,
  type Provider,
  Providers,
  type RegistryAccess,
  PROVIDER_STARTERS,
} from '../../balancer/providers/index.ts'
import { CompleteReleases } from '../../replicas/applications/index.ts'
import type { NodeContext } from './context.ts'

/**
 * Starts the service discovery providers of this node's load balancer. `PROVIDER_STARTERS` lists the providers
 * that a pool can name in `from`.
 * @param memberProviders Providers that list the servers of cluster members, in addition to `GossipProvider`.
 * @returns undefined if this node isn't a load balancer.
 */
export async function startProviders(
  node: NodeContext,
  memberProviders: readonly Provider[],
): Promise<Providers | undefined> {
  const { config, clock, serf, supervisor, scope } = node
  if (config.balancer === undefined) return undefined
  const log = componentLog(node.log, 'balancer')
  const self = serf.local().name
  const loopbackOf = (member: string, port: number) =>
    member === self
      ? supervisor.specs().find(spec => spec.isOnLoopback && spec.port === port)?.ip
      : undefined
  const members = new GossipProvider(
    {
      clock,
      log,
      serf,
      memberlist: serf.memberlist,
      loopbackOf,
      completeDeploys: new CompleteReleases(node),
    },
    scope,
  )
  const deps = {
    clock,
    random: node.random,
    log,
    access: buildRegistryAccess(config),
    starters: PROVIDER_STARTERS,
    ip: serf.local().ip,
    path: join(config.state_dir, 'lists.json'),
    findTrustProblem: (path: string) => findTrustProblem(path, supervisor.specs(), systemHostAccess),
  }
  return await Providers.start([members, ...memberProviders], deps, scope)
}

export function buildRegistryAccess({ providers, docker }: AgentConfig): RegistryAccess {
  const env = Object.fromEntries(Object.entries(process.env).filter(([, value]) => value !== ''))
  return { settings: providers, env, dockerSocket: docker.socket }
}

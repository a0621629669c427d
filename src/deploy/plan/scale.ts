/** Compares each service's `scale.min` with the replicas that its hosts can run. */
import type { ApplicationSpec } from '../../application/index.ts'
import { HOST_REPLICAS_MAX } from '../../base/tools/index.ts'
import { toFullName, toShortName } from '../../cluster/tags/tags.ts'
import { buildServiceSpec, hasFixedPort } from '../../host/supervisor/index.ts'
import { service as serviceSchema, serviceScale, splitScale } from '../../host/supervisor/schema.ts'
import { isContainer } from '../../replicas/applications/index.ts'
import type { ReplicaShortage } from '../../replicas/rollout/responses.ts'
import type { Intent } from './facts.ts'
import type { HostLimit } from './scale-sentences.ts'
import type { Note } from './sentences.ts'
import type { RuleResults } from './steps.ts'

type Service = ApplicationSpec['services'][number]

/** Refuses a `scale.min` that the hosts in `muster.yaml` couldn't reach with any amount of memory. */
export function* checkReplicaCounts(intent: Intent): RuleResults {
  for (const service of mustReachMinimum(intent) ? intent.application.services : []) {
    const min = scaleOf(service)?.min ?? 0
    const limit = computeHostLimit(service)
    const hosts = service.hosts.length
    if (min > hosts * limit.replicas)
      yield { code: 'scale-impossible', service: service.name, min, hosts, limit }
  }
}

/**
 * Returns the `scale.min` of each service that has one, by full name. Returns undefined if the release
 * doesn't come from `muster.yaml`, so that only the hosts know its settings.
 */
export function listMinimums({ kind, application }: Intent): Record<string, number> | undefined {
  if (kind !== 'deploy') return undefined
  const scaled = application.services.flatMap(service => {
    const scale = scaleOf(service)
    return scale ? [[toFullName(application.name, service.name), scale.min]] : []
  })
  return Object.fromEntries(scaled)
}

/** Turns a shortage that the hosts report at the end of a command into an error or a warning. */
export function judgeShortage(
  intent: Intent,
  shortage: ReplicaShortage,
): Extract<Note, { code: 'too-few-replicas' }> {
  const name = toShortName(shortage.service)
  const service = intent.application.services.find(each => each.name === name)
  const limit = intent.kind === 'deploy' && service ? computeHostLimit(service) : undefined
  const isAtLimit = limit && shortage.hosts.some(({ serving }) => serving >= limit.replicas)
  return {
    ...shortage,
    code: 'too-few-replicas',
    service: name,
    limit: isAtLimit ? limit : undefined,
    isError: mustReachMinimum(intent),
  }
}

/** Rollbacks, restores and deploys with `--skip` only warn, because they are how an operator ends an outage. */
function mustReachMinimum({ kind, skipped }: Intent): boolean {
  return kind === 'deploy' && skipped.length === 0
}

function scaleOf({ settings }: Service) {
  return splitScale(serviceScale.safeParse(settings.scale).data).shared
}

function computeHostLimit(service: Service): HostLimit {
  // Parse only the ports, because the other settings aren't complete until the release is built.
  const { port, ports, public_ports } = service.settings
  const program = isContainer(service) ? { image: 'any', ports } : { command: 'any' }
  const { data } = serviceSchema.safeParse({ ...program, port, public_ports })
  if (data && hasFixedPort(buildServiceSpec(service.name, data, '')))
    return { replicas: 1, cause: 'port' }
  const replicas = scaleOf(service)?.max_per_host
  return replicas === undefined
    ? { replicas: HOST_REPLICAS_MAX, cause: 'muster' }
    : { replicas, cause: 'max_per_host' }
}

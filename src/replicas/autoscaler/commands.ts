/**
 * Runs `muster scale NAME NUMBER` and `muster scale NAME --auto`, and writes the outcomes to the event
 * log.
 */
import { type Handlers, NotFoundError, RefusedError } from '../../cluster/api/index.ts'
import { formatSpellingHint, messageOf, quote, say, shell } from '../../base/tools/index.ts'
import { listAnnouncedPools } from '../../cluster/tags/index.ts'
import type { SharedState } from '../../cluster/state/index.ts'
import type { EventLog } from '../../base/event-log/index.ts'
import type { Serf } from '../../gossip/serf/index.ts'
import type { Supervisor } from '../../host/supervisor/index.ts'
import type { Overrides } from './overrides.ts'
import type { Overview } from './overview.ts'
import type { Replicas } from './replicas.ts'

interface NameDeps {
  readonly serf: Pick<Serf, 'members'>
  readonly supervisor: Pick<Supervisor, 'services'>
}

interface CommandDeps extends NameDeps {
  readonly overview: Overview
  readonly overrides: Overrides
  readonly state: Pick<SharedState, 'assertCanWrite'>
  readonly eventLog: Pick<EventLog, 'append'>
}

interface ScaleRequest {
  readonly service: string
  /** The replica count to set. Undefined for `muster scale NAME --auto`. */
  readonly number?: number | undefined
  readonly force?: boolean | undefined
  readonly reason?: string | undefined
  readonly user?: string | undefined
}

/** Returns the API handlers that set and remove a manual replica count. */
export function createScaleHandlers(deps: CommandDeps): Partial<Handlers> {
  return {
    'POST /v1/scale': request => runAndRecordScaleCommand(request, deps),
    'DELETE /v1/scale': request => runAndRecordScaleCommand(request, deps),
  }
}

/** Finds a service by its name, or by the name of its pool. */
export function findReplicas(all: readonly Replicas[], name: string | undefined): Replicas | undefined {
  const inPool = all.filter(({ pool }) => pool !== undefined && pool === name)
  return all.find(replicas => replicas.name === name) ?? (inPool.length === 1 ? inPool[0] : undefined)
}

/**
 * Finds a service's replicas by the name of the service or its pool.
 * @throws NotFoundError if no scaled service has that name
 */
export function findReplicasOrThrow(
  all: readonly Replicas[],
  name: string,
  { serf, supervisor }: NameDeps,
): Replicas {
  const found = findReplicas(all, name)
  if (found !== undefined) return found
  const names = all.map(replicas => replicas.name)
  const others = names.length === 0 ? '' : say`. You can scale: ${names}`
  const exists =
    supervisor.services().some(service => service.name === name) ||
    serf.members().some(member => listAnnouncedPools(member).includes(name))
  throw new NotFoundError(
    exists
      ? say`${name} has no cluster-wide \`scale\` setting, so its replica count is set separately on each host. To scale it across the cluster, add \`scale: 3\` to the service on its hosts, and run ${shell`muster apply`} there${others}`
      : say`no host or load balancer in the cluster has a \`scale\` setting for ${quote(name)}${formatSpellingHint(name, names) || others}`,
  )
}

async function runAndRecordScaleCommand(request: ScaleRequest, deps: CommandDeps) {
  const { service, number, force, reason, user: actor = 'operator' } = request
  const command =
    (number === undefined ? shell`scale ${service} --auto` : shell`scale ${service} ${number}`) +
    (force === true ? ' --force' : '')
  const record = { kind: 'command', actor, command, reason } as const
  try {
    if (number !== undefined) deps.state.assertCanWrite()
    const replicas = findReplicasOrThrow(await deps.overview.fetchReplicas(service), service, deps)
    assertReplicaCountAllowed(replicas, request)
    // Logged first, so that it precedes the records of its effects.
    deps.eventLog.append({ ...record, outcome: 'done' })
    await deps.overrides.set(replicas.name, number)
    return { name: replicas.name, number }
  } catch (failure) {
    const refusal = messageOf(failure)
    deps.eventLog.append({ ...record, outcome: `refused: ${refusal}`, refusal })
    throw failure
  }
}

/**
 * Rejects a replica count that would be unsafe.
 * @throws RefusedError if a pool would be scaled to 0 without `force`, or if the count exceeds the
 *   `scale.max` that the load balancers set for the pool
 */
function assertReplicaCountAllowed(
  { name, pool, max, hosts, lostHosts }: Replicas,
  { number, force }: ScaleRequest,
): void {
  if (number === 0 && pool !== undefined && force !== true)
    throw new RefusedError(
      say`with 0 replicas, pool ${pool} cannot answer requests, and will not scale back up automatically; nothing was changed. To do it anyway: ${shell`muster scale ${name} 0 --force`}`,
    )
  // If no member runs the replicas, the pool has its own `scale` setting on the load balancers. Scaling
  // such a pool may start machines that cost money, and any member can set a replica count. So the
  // count must not exceed the `max` in that setting.
  if (number !== undefined && number > max && hosts.length + lostHosts.length === 0)
    throw new RefusedError(
      say`${number} is above balancer.pools.${name}.scale.max, which is ${max}; nothing was changed. Raise that setting on the load balancers first`,
    )
}

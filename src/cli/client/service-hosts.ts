import { messageOf } from '../../base/tools/index.ts'
import { type AgentStatus, apiRequest, type MemberReport } from '../../cluster/api/index.ts'
import { RecordCopy } from '../../cluster/tags/index.ts'

interface ServiceHosts {
  /**
   * The hosts that have the service. Hosts with no running replica come last, so that during a restart
   * they only pull a new image after that image has worked on another host.
   */
  readonly nodes: readonly string[]
  readonly pools: readonly string[]
  /**
   * The members that were excluded because they have failed, couldn't be queried, or aren't in a pool's
   * `allow_servers`.
   */
  readonly leftOut: readonly ExcludedMember[]
}

interface ExcludedMember {
  readonly node: string
  readonly problem: string
  /**
   * True if `muster restart` should report this member as not restarted. That is the case if the member
   * is known to run the service, and is allowed to by its pool's `allow_servers`.
   */
  readonly isMissed: boolean
}

/**
 * Finds the hosts that have a service. It queries every alive member, because a worker without `scale`
 * doesn't appear in any member's record.
 */
export async function findServiceHosts(socket: string, service: string): Promise<ServiceHosts> {
  const { members } = await apiRequest(socket, 'GET /v1/members')
  const present = members.filter(({ status }) => status === 'alive' || status === 'failed')
  const all = await Promise.all(present.map(member => fetchMemberServiceState(socket, member, service)))
  const refused = await fetchRefusedMembersByPool(
    socket,
    all.flatMap(({ pools }) => pools),
  )
  const refuses = (pool: string, node: string) => refused.get(pool)?.includes(node) === true
  // A malicious host could evade a pool's `allow_servers` by claiming that its service is in a
  // different pool, or in none. Each host must therefore also be allowed by the pools that the other
  // hosts report for the service.
  const named = all.flatMap(({ node, pools }) => pools.filter(pool => !refuses(pool, node)))
  const pools = [...new Set(named)]
  const nodes: string[] = []
  const leftOut: ExcludedMember[] = []
  all.sort((a, b) => Number(a.isIdle) - Number(b.isIdle) || (a.node < b.node ? -1 : 1))
  for (const { node, record, hasService, problem, pools: own } of all) {
    const refusing = [...pools, ...own].find(pool => refuses(pool, node))
    const isAnnounced = record.replicas.has(service) || pools.some(pool => record.pools.has(pool))
    if (problem !== undefined) leftOut.push({ node, problem, isMissed: isAnnounced && !refusing })
    else if (hasService && refusing === undefined) nodes.push(node)
    else if (hasService)
      leftOut.push({
        node,
        problem: `balancer.pools.${refusing}.allow_servers does not include its address`,
        // Only check the pools that `node` itself reports for the service. If just some other pool
        // excludes `node`, a malicious member may have named that pool, so the user must be told that
        // `node` was skipped.
        isMissed: own.length > 0 && !own.some(pool => refuses(pool, node)),
      })
  }
  return { nodes, pools, leftOut }
}

/**
 * Returns a host's instances of a service. If the service has `scale`, the result also includes the
 * template from which its replicas are started.
 */
export function listServiceInstances(
  { services, templates = [] }: AgentStatus,
  service: string,
): NonNullable<AgentStatus['templates']> {
  return [...services, ...templates].filter(({ name }) => name === service)
}

async function fetchMemberServiceState(
  socket: string,
  { name: node, status }: MemberReport,
  service: string,
) {
  const { lines } = await apiRequest(socket, 'GET /internal/record', { member: node })
  const { record } = RecordCopy.EMPTY.with(lines)
  const local = record.replicas.get(service)
  const isIdle = local !== undefined && local.serving + local.starting === 0
  const pools = local?.pool === undefined ? [] : [local.pool]
  const member = { node, record, isIdle, pools, hasService: false, problem: undefined }
  if (status === 'failed') return { ...member, problem: 'it has failed' }
  try {
    const instances = listServiceInstances(
      await apiRequest(socket, 'GET /v1/status', { node }),
      service,
    )
    const own = instances.flatMap(({ pool }) => pool ?? [])
    return { ...member, hasService: instances.length > 0, pools: [...pools, ...own] }
  } catch (failure) {
    return { ...member, problem: messageOf(failure) }
  }
}

async function fetchRefusedMembersByPool(
  socket: string,
  pools: readonly string[],
): Promise<Map<string, readonly string[]>> {
  const refused = new Map<string, readonly string[]>()
  for (const pool of new Set(pools))
    refused.set(pool, (await apiRequest(socket, 'GET /internal/refused-members', { pool })).members)
  return refused
}

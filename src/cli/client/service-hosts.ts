import { messageOf } from '../../base/tools/index.ts'
import { type AgentStatus, apiRequest, type MemberReport } from '../../cluster/api/index.ts'
import { RecordCopy } from '../../cluster/tags/index.ts'

interface ServiceHosts {
  /**
   * The hosts that have the service. Those without a replica are last, so that they pull a new image only
   * after it has worked elsewhere.
   */
  readonly nodes: readonly string[]
  readonly pools: readonly string[]
  /** The members that have failed, cannot be asked, or are not allowed. */
  readonly leftOut: readonly LeftOut[]
}

interface LeftOut {
  readonly node: string
  readonly problem: string
  /** True if the member is known to run the service, and its own pool allows it. */
  readonly isMissed: boolean
}

/** Asks each alive member whether it has a service, because no record tells of a worker without `scale`. */
export async function findHosts(socket: string, service: string): Promise<ServiceHosts> {
  const { members } = await apiRequest(socket, 'GET /v1/members')
  const present = members.filter(({ status }) => status === 'alive' || status === 'failed')
  const all = await Promise.all(present.map(member => askMember(socket, member, service)))
  const refused = await refusedByPool(
    socket,
    all.flatMap(({ pools }) => pools),
  )
  const refuses = (pool: string, node: string) => refused.get(pool)?.includes(node) === true
  // A refused host can name any pool, or none. So the pools of the other hosts must allow it, too.
  const named = all.flatMap(({ node, pools }) => pools.filter(pool => !refuses(pool, node)))
  const pools = [...new Set(named)]
  const nodes: string[] = []
  const leftOut: LeftOut[] = []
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
        // Another member has named that pool, and may have lied.
        isMissed: own.length > 0 && !own.some(pool => refuses(pool, node)),
      })
  }
  return { nodes, pools, leftOut }
}

/** Returns a host's instances of a service. With `scale`, also returns the service itself. */
export function instancesIn(
  { services, templates = [] }: AgentStatus,
  service: string,
): NonNullable<AgentStatus['templates']> {
  return [...services, ...templates].filter(({ name }) => name === service)
}

async function askMember(socket: string, { name: node, status }: MemberReport, service: string) {
  const { lines } = await apiRequest(socket, 'GET /internal/record', { member: node })
  const { record } = RecordCopy.EMPTY.with(lines)
  const local = record.replicas.get(service)
  const isIdle = local !== undefined && local.serving + local.starting === 0
  const pools = local?.pool === undefined ? [] : [local.pool]
  const member = { node, record, isIdle, pools, hasService: false, problem: undefined }
  if (status === 'failed') return { ...member, problem: 'it has failed' }
  try {
    const instances = instancesIn(await apiRequest(socket, 'GET /v1/status', { node }), service)
    const own = instances.flatMap(({ pool }) => pool ?? [])
    return { ...member, hasService: instances.length > 0, pools: [...pools, ...own] }
  } catch (failure) {
    return { ...member, problem: messageOf(failure) }
  }
}

async function refusedByPool(
  socket: string,
  pools: readonly string[],
): Promise<Map<string, readonly string[]>> {
  const refused = new Map<string, readonly string[]>()
  for (const pool of new Set(pools))
    refused.set(pool, (await apiRequest(socket, 'GET /internal/refused-members', { pool })).members)
  return refused
}

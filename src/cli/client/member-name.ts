/**
 * Lets operators type a container's host name, such as `s2`, for the member that Muster has named `s2-e8ec`.
 * Commands send the full name to the agent, so that drains and the event log always refer to one container.
 */
import { isDerivedFromHostName, joinNames, printable, UsageError } from '../../base/tools/index.ts'
import { apiRequest } from '../../cluster/api/index.ts'
import { getLocalReplicas, listAnnouncedPools } from '../../cluster/tags/index.ts'
import { type ApiOptions, resolveSocketPath } from '../options/api-options.ts'

interface Member {
  readonly name: string
  readonly status: string
}

/** The forms in which commands take a member or one of its servers: `[POOL/]HOST[:PORT]`. */
const TYPED_NAME = /^(?<pool>[^/]+\/)?(?<host>[^/:]+)(?<port>:\d+)?$/

/**
 * Expands a host name in `typed`, such as `s2`, to the full name of its member, such as `s2-e8ec`.
 * Returns `typed` unchanged if no member has that host name, or if the name is already the exact name
 * of a member or is in `otherNames`.
 *
 * A container that was stopped and replaced stays in the member list for a day, so members that have
 * left are only considered if no other member has the host name.
 * @param otherNames the names of other things that the command accepts, such as pools
 * @throws UsageError if several members have the host name
 */
export function expandHostName(
  typed: string,
  members: readonly Member[],
  otherNames: readonly string[] = [],
): string {
  const { pool = '', host = '', port = '' } = TYPED_NAME.exec(typed)?.groups ?? {}
  const isExact = otherNames.includes(host + port) || members.some(({ name }) => name === host)
  if (host === '' || isExact) return typed
  const matches = members.filter(({ name }) => isDerivedFromHostName(name, host))
  const present = matches.filter(({ status }) => status !== 'left')
  const candidates = present.length > 0 ? present : matches
  if (candidates.length <= 1) return `${pool}${candidates[0]?.name ?? host}${port}`
  const list = joinNames(candidates.map(({ name, status }) => `${name} (${status})`).sort())
  throw new UsageError(
    printable(
      `several members have the host name "${host}": ${list}. Use the full name of one of them`,
    ),
  )
}

/**
 * Expands a short host name to a member's full name, using `expandHostName` and the agent's member
 * list. If the agent doesn't respond, the name is returned as typed, and the command's own request
 * reports the error.
 * @param acceptsServices true if the command also accepts the name of a pool or service
 * @throws UsageError if several members have the host name
 */
export async function resolveHostName(
  options: ApiOptions,
  typed: string | undefined,
  { acceptsServices = false } = {},
): Promise<string | undefined> {
  if (typed === undefined) return undefined
  const socket = resolveSocketPath(options)
  const { members = [] } = (await apiRequest(socket, 'GET /v1/members').catch(() => undefined)) ?? {}
  // The names of pools and services come from the agent's status, which is expensive to fetch in a
  // large cluster. Only fetch it if the typed name could be expanded to a member's name.
  const host = TYPED_NAME.exec(typed)?.groups?.['host'] ?? ''
  if (!members.some(({ name }) => isDerivedFromHostName(name, host))) return typed

  const { services, balancer } = await apiRequest(socket, 'GET /v1/status')
  const pools = balancer?.pools ?? []
  const serverNames = pools.flatMap(pool => pool.servers).map(({ name }) => name)
  const serviceNames = [
    ...[...services, ...pools].map(({ name }) => name),
    ...members.flatMap(member => [...listAnnouncedPools(member), ...getLocalReplicas(member).keys()]),
  ]
  return expandHostName(
    typed,
    members,
    acceptsServices ? [...serverNames, ...serviceNames] : serverNames,
  )
}

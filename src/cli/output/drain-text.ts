import type { DrainList, DrainReport } from '../../cluster/api/index.ts'
import { formatAge, formatCount, printable } from '../../base/tools/index.ts'
import { remainingConnectionsText } from '../../balancer/vip/sentences.ts'
import { formatTable } from './table.ts'

/** Describes what a drain is still waiting for, for example `12 sessions left on lb-1, oldest 3 m`. */
export function describeDrainProgress(drain: DrainReport): string {
  const { balancers, sessions, oldestMs, heldBack: poolWithSuspendedDrain, silent } = drain
  const namesOf = (some: DrainReport['balancers']) => joinNames(some.map(({ name }) => name))
  const withSessions = namesOf(balancers.filter(balancer => balancer.sessions > 0))
  const withCookies = namesOf(balancers.filter(balancer => balancer.bound && balancer.sessions === 0))
  const withNewClients = namesOf(balancers.filter(balancer => balancer.open))
  // Leave out the load balancers that are already listed in `withNewClients`.
  const unconfirmed = namesOf(balancers.filter(balancer => !balancer.confirmed && !balancer.open))
  const oldest = oldestMs === undefined ? '' : `, oldest ${formatAge(oldestMs)}`
  const parts = (drain.replicas ?? []).map(({ service, count, hasOtherPlace }) => {
    const replicas = `${formatCount(count, 'replica')} of ${printable(service)}`
    return hasOtherPlace
      ? `waiting until other hosts have replaced ${replicas}`
      : `no other host has capacity for ${replicas}`
  })
  // Unless the drain is forced, the host's replicas keep accepting new clients until other hosts have
  // replaced them. Their open sessions are therefore not worth reporting yet.
  if (parts.length > 0 && !drain.forced) return parts.join('; ')
  parts.push(...describeVirtualIpProgress(drain))
  if (withSessions !== '')
    parts.push(`${formatCount(sessions, 'session')} left on ${withSessions}${oldest}`)
  if (withCookies !== '')
    parts.push(`clients with a session cookie are still arriving through ${withCookies}`)
  // A drain is suspended while its pool has no other live server. The server then gets new clients in
  // any case, so report only the suspension.
  if (poolWithSuspendedDrain !== undefined)
    parts.push(`stays in rotation until pool ${poolWithSuspendedDrain} has another live server`)
  else if (withNewClients !== '') parts.push(`still gets new clients on ${withNewClients}`)
  if (drain.stopping !== undefined)
    parts.push(`waiting for ${formatCount(drain.stopping, 'replica')} to stop`)
  if (unconfirmed !== '') parts.push(`not confirmed by ${unconfirmed}`)
  if (silent.length > 0) parts.push(`no response from ${joinNames(silent)}`)
  return parts.length === 0 ? 'nothing left' : parts.join('; ')
}

function describeVirtualIpProgress({ server, addresses }: DrainReport): string[] {
  if (addresses === undefined) return []
  const { held, connections } = addresses
  return [
    held > 0 &&
      `${printable(server)} still holds ${held === 1 ? 'a virtual IP' : `${held} virtual IPs`}`,
    connections !== 0 && `${printable(server)} ${remainingConnectionsText(addresses)}`,
  ].filter(part => part !== false)
}

/** Formats the table of `muster drain --list`. */
export function drainsText({ drains, silent }: Pick<DrainList, 'drains' | 'silent'>): string {
  const rows = drains.map(drain => {
    const isSuspended = drain.heldBack !== undefined
    const suspension = isSuspended ? 'still in rotation: its pool has no other live server' : ''
    const progress =
      drain.replicas !== undefined || drain.addresses?.held ? describeDrainProgress(drain) : ''
    const reason = [drain.reason, suspension, progress].filter(Boolean).join('; ')
    const since = drain.since.slice(0, 19).replace('T', ' ')
    const ages = [drain.oldestMs, drain.addresses?.oldestMs].filter(ageMs => ageMs !== undefined)
    const oldest = ages.length === 0 ? '-' : formatAge(Math.max(...ages))
    const left = drain.sessions + (drain.addresses?.connections ?? 0)
    return [drain.server, drain.pool ?? 'all', drain.by, since, String(left), oldest, reason]
  })
  const header = ['SERVER', 'POOL', 'BY', 'SINCE (UTC)', 'LEFT', 'OLDEST', 'REASON']
  const table = rows.length === 0 ? 'nothing is drained' : formatTable([header, ...rows])
  return silent.length === 0 ? table : `${table}\n\nno response from ${joinNames(silent)}`
}

/** Joins names, as in `lb-1, lb-2 and lb-3`. */
export function joinNames(names: readonly string[]): string {
  const shown = names.map(printable)
  const last = shown.at(-1) ?? ''
  return shown.length < 2 ? last : `${shown.slice(0, -1).join(', ')} and ${last}`
}

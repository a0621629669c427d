/**
 * Describes what would be lost if a single host failed. This isn't reported as a fault, because running
 * on one host is a legitimate choice. This file does no I/O.
 */
import { formatCount, hostOf, joinNames } from '../../base/tools/index.ts'
import type { VolumeReport } from '../../cluster/api/index.ts'
import type { Release } from './schema.ts'

const NAMED_MAX = 5

interface Loss {
  readonly host: string
  readonly what: string
  readonly effect: string
}

interface BackupState {
  readonly volumes: readonly VolumeReport[]
  readonly nowMs: number
}

const EFFECTS = {
  down: 'down',
  entry: 'down, because no other host is a load balancer',
  unconfirmed: 'down, and no other host has confirmed a backup of its current data yet',
  dns: 'down until you change DNS, unless another load balancer in front of the hosts redirects the traffic. balancer.failover.hook can change DNS for you',
}

/**
 * Describes the single points of failure of these applications, with one line per host.
 * @param releases maps each application to its active release
 * @param hasFailover true if the load balancers have a virtual IP or a failover hook
 */
export function describeSinglePointsOfFailure(
  releases: ReadonlyMap<string, Release>,
  hasFailover: boolean,
  copies: BackupState,
): string[] {
  const losses = [...releases].flatMap(([name, release]) =>
    listHostFailureLosses(name, release, hasFailover, copies),
  )
  return [...Map.groupBy(losses, ({ host }) => host)].map(([host, hostLosses]) => {
    const parts = [...Map.groupBy(hostLosses, ({ effect }) => effect)].map(([effect, same]) => {
      const names = same.map(({ what }) => what)
      const shown = names.length > NAMED_MAX ? [...names.slice(0, NAMED_MAX - 1), 'others'] : names
      return `${joinNames(shown)} ${names.length > 1 ? 'are' : 'is'} ${effect}`
    })
    return `if ${host} dies, ${parts.join('; ')}`
  })
}

/** Leaves out the lines that only differ because a backup has aged, or has been confirmed meanwhile. */
export function listNewSinglePoints(before: readonly string[], after: readonly string[]): string[] {
  const backup = /down until you restore a backup.*? of writes/g
  const known = new Set(before.map(line => line.replace(backup, '')))
  return after.filter(line =>
    ['', EFFECTS.unconfirmed].every(state => !known.has(line.replace(backup, state))),
  )
}

function listHostFailureLosses(
  application: string,
  release: Release,
  hasFailover: boolean,
  { volumes, nowMs }: BackupState,
): Loss[] {
  const { origin, hosts: ips = {}, balancers = [] } = release
  const all = Object.keys(ips)
  const { services = [] } = origin ?? {}
  if (services.length === 0) return []
  const singleHostLosses = services.flatMap(({ name, hosts = all, hasVolumes }): Loss[] => {
    const [host, ...others] = hosts
    if (host === undefined || others.length > 0 || (all.length === 1 && !hasVolumes)) return []
    return [
      {
        host,
        what: `${name} of ${application}`,
        effect: describeServiceLoss(
          name,
          release,
          volumes.filter(each => each.application === application),
          nowMs,
        ),
      },
    ]
  })
  if (all.length === 1)
    return [{ host: all[0] ?? '', what: application, effect: EFFECTS.down }, ...singleHostLosses]
  const [domain] = services.flatMap(({ written }) => written.domains ?? [])
  const name = domain && hostOf(domain)
  const what = name === '*' ? application : name
  const balancerHosts = all.filter(host => balancers.includes(ips[host] ?? ''))
  if (what === undefined || balancerHosts.length === 0 || (balancerHosts.length > 1 && hasFailover))
    return singleHostLosses
  const balancerLoss: Loss =
    balancerHosts.length === 1
      ? { host: balancerHosts[0] ?? '', what, effect: EFFECTS.entry }
      : { host: 'the load balancer that DNS points to', what, effect: EFFECTS.dns }
  return [balancerLoss, ...singleHostLosses]
}

function describeServiceLoss(
  service: string,
  { volumes = [] }: Release,
  reports: readonly VolumeReport[],
  nowMs: number,
): string {
  const times = volumes
    .filter(({ users }) => users.some(user => user.service === service))
    .map(({ name, host }) => reports.find(each => each.name === name && each.host === host))
    .map(report => Math.max(report?.copyMs ?? 0, report?.offsiteMs ?? 0))
  if (times.length === 0) return EFFECTS.down
  if (times.includes(0)) return EFFECTS.unconfirmed
  const minutes = Math.max(1, Math.ceil((nowMs - Math.min(...times)) / 60_000))
  return `down until you restore a backup, which would currently lose the last ${formatCount(minutes, 'minute')} of writes`
}

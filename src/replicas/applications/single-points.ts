/** Says what the loss of one host would cost. That is no fault: one host is a fair choice. Pure. */
import { groupBy, hostOf, joinNames } from '../../base/tools/index.ts'
import type { Release } from './schema.ts'

const NAMED_MAX = 5

interface Loss {
  readonly host: string
  readonly what: string
  readonly effect: keyof typeof EFFECTS
}

const EFFECTS = {
  down: 'down',
  entry: 'down, because no other host is a balancer',
  dns: 'down until you change DNS, unless a balancer in front steps in. balancer.failover.hook does that for you',
  data: 'down until you restore a backup',
}

/**
 * Returns one line for each single point of failure of these applications.
 * @param releases maps each application to its active release
 * @param hasFailover true if the balancers share an address, or have a hook
 */
export function singlePointsOf(releases: ReadonlyMap<string, Release>, hasFailover: boolean): string[] {
  const losses = [...releases].flatMap(([name, release]) => lossesOf(name, release, hasFailover))
  return [...groupBy(losses, ({ host }) => host)].map(([host, own]) => {
    const parts = [...groupBy(own, ({ effect }) => effect)].map(([effect, same]) => {
      const names = same.map(({ what }) => what)
      const shown = names.length > NAMED_MAX ? [...names.slice(0, NAMED_MAX - 1), 'others'] : names
      return `${joinNames(shown)} ${names.length > 1 ? 'are' : 'is'} ${EFFECTS[effect]}`
    })
    return `if ${host} dies, ${parts.join('; ')}`
  })
}

function lossesOf(application: string, release: Release, hasFailover: boolean): Loss[] {
  const { origin, hosts: ips = {}, balancers = [] } = release
  const all = Object.keys(ips)
  const { services = [] } = origin ?? {}
  if (services.length === 0) return []
  const alone = services.flatMap(({ name, hosts = all, hasVolumes }): Loss[] => {
    const [host, ...others] = hosts
    if (host === undefined || others.length > 0 || (all.length === 1 && !hasVolumes)) return []
    return [{ host, what: `${name} of ${application}`, effect: hasVolumes ? 'data' : 'down' }]
  })
  if (all.length === 1) return [{ host: all[0] ?? '', what: application, effect: 'down' }, ...alone]
  const [domain] = services.flatMap(({ written }) => written.domains ?? [])
  const name = domain && hostOf(domain)
  const what = name === '*' ? application : name
  const entries = all.filter(host => balancers.includes(ips[host] ?? ''))
  if (what === undefined || entries.length === 0 || (entries.length > 1 && hasFailover)) return alone
  const entry: Loss =
    entries.length === 1
      ? { host: entries[0] ?? '', what, effect: 'entry' }
      : { host: 'the balancer that DNS leads to', what, effect: 'dns' }
  return [entry, ...alone]
}

/** Keeps an application from taking requests or certificates for the host names of another. Pure. */
import { hostOf, memoize, splitDomain } from '../base/tools/index.ts'
import { isRecord } from './settings.ts'

/** A host name that a setting claims. `*` stands for all names. */
interface Claim {
  readonly name: string
  readonly setting: string
  /** A route beats all `domains`, so its wildcard also takes the names below it. */
  readonly isRoute?: boolean
  /** True if it takes only a path. That beats the pool for all other names. */
  readonly hasPath?: boolean
  /** Set if the claim holds only in one frontend. */
  readonly frontend?: string
}

/** An application with the section `balancer` of its release. */
interface Claimant {
  readonly name: string
  readonly balancer: unknown
}

/** Returns a problem for each setting of `own` that competes with `other` for a name. */
export function contestedNames(own: Claimant, other: Claimant): { path: string; message: string }[] {
  const theirs = claimsOf(other)
  return claimsOf(own).flatMap(claim => {
    const rival = theirs.find(their => takes(claim, their) || takes(their, claim))
    if (rival === undefined) return []
    const { name } = takes(claim, rival) ? rival : claim
    const advice =
      claim.name === rival.name && name !== '*'
        ? 'Remove the duplicate from one of the applications'
        : 'Give the route a "host" that no other application uses'
    const message = `two applications claim ${name === '*' ? 'all other domains' : name}: ${own.name} in ${claim.setting}, and ${other.name} in ${rival.setting}. ${advice}`
    return { path: claim.setting, message }
  })
}

const claimsOf = memoize(({ balancer }: Claimant) => claimsIn(balancer))

function takes(claim: Claim, other: Claim): boolean {
  // The balancer's own check refuses two pools for all other names.
  if (claim.name === '*' && claim.hasPath) return other.name === '*'
  if (claim.name === '*')
    return (
      claim.isRoute === true &&
      (other.name !== '*' || [undefined, claim.frontend].includes(other.frontend))
    )
  const isWildcard = claim.isRoute === true && claim.name.startsWith('*')
  return isWildcard ? other.name.endsWith(claim.name.slice(1)) : claim.name === other.name
}

function claimsIn(balancer: unknown): Claim[] {
  const ofPools = entriesAt(balancer, 'pools').flatMap(([pool, settings]) =>
    ['domains', 'redirect_from'].flatMap(key =>
      listAt(settings, key)
        .map(domain => splitDomain(String(domain)))
        .map(({ host, path }) => ({
          name: host,
          hasPath: path !== '',
          setting: `balancer.pools.${pool}.${key}`,
        })),
    ),
  )
  const ofFrontends = entriesAt(balancer, 'frontends').flatMap(([frontend, settings]): Claim[] => {
    const at = `balancer.frontends.${frontend}`
    const routes = listAt(settings, 'routes').flatMap(route => {
      const names = namesAt(route, 'host')
      return names.length === 0 ? ['*'] : names
    })
    const certified = listAt(settings, 'tls').flatMap(tls => namesAt(tls, 'hosts'))
    return [
      ...routes.map(name => ({ name, setting: `${at}.routes`, isRoute: true, frontend })),
      ...certified.map(name => ({ name, setting: `${at}.tls.hosts` })),
      ...listAt(settings, 'pool').map(() => ({ name: '*', setting: `${at}.pool`, frontend })),
    ]
  })
  return [...ofPools, ...ofFrontends]
}

function entriesAt(value: unknown, key: string): [string, unknown][] {
  return isRecord(value) && isRecord(value[key]) ? Object.entries(value[key]) : []
}

function listAt(value: unknown, key: string): unknown[] {
  return isRecord(value) ? [value[key] ?? []].flat() : []
}

function namesAt(value: unknown, key: string): string[] {
  return listAt(value, key).map(name => hostOf(String(name)))
}

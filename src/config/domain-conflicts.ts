/**
 * Prevents an application from receiving requests or certificates for another application's domains.
 * This file does no I/O.
 */
import { hostOf, memoize, splitDomain } from '../base/tools/index.ts'
import { isRecord } from './settings.ts'

/** A domain that a setting claims. The name `*` stands for all domains. */
interface Claim {
  readonly name: string
  readonly setting: string
  /**
   * True if the domain is listed in a route. Routes take precedence over every pool's `domains`, so a
   * wildcard in a route also captures the subdomains that other applications list.
   */
  readonly isRoute?: boolean
  /**
   * True if the setting covers only one path of the domain, such as `example.org/api`. A path on the
   * domain `*` takes precedence over the default pool, which otherwise gets the requests for domains
   * that no pool lists.
   */
  readonly hasPath?: boolean
  /** The frontend to which the claim is limited, if any. */
  readonly frontend?: string
}

/** An application, with the `balancer` section of its release. */
interface Claimant {
  readonly name: string
  readonly balancer: unknown
}

/** Returns a problem for each setting of `own` that claims a domain that `other` also claims. */
export function findDomainConflicts(
  own: Claimant,
  other: Claimant,
): { path: string; message: string }[] {
  const theirs = getCachedClaims(other)
  return getCachedClaims(own).flatMap(claim => {
    const rival = theirs.find(their => capturesDomain(claim, their) || capturesDomain(their, claim))
    if (rival === undefined) return []
    const { name } = capturesDomain(claim, rival) ? rival : claim
    const advice =
      claim.name === rival.name && name !== '*'
        ? 'Remove the duplicate from one of the applications'
        : 'Give the route a "host" that no other application uses'
    const message = `two applications claim ${name === '*' ? 'all other domains' : name}: ${own.name} in ${claim.setting}, and ${other.name} in ${rival.setting}. ${advice}`
    return { path: claim.setting, message }
  })
}

const getCachedClaims = memoize(({ balancer }: Claimant) => listClaimedDomains(balancer))

function capturesDomain(claim: Claim, other: Claim): boolean {
  // Two default pools (both for `*`) aren't reported here, because the validation of the `balancer`
  // section already rejects them.
  if (claim.name === '*' && claim.hasPath) return other.name === '*'
  if (claim.name === '*')
    return (
      claim.isRoute === true &&
      (other.name !== '*' || [undefined, claim.frontend].includes(other.frontend))
    )
  const isWildcard = claim.isRoute === true && claim.name.startsWith('*')
  return isWildcard ? other.name.endsWith(claim.name.slice(1)) : claim.name === other.name
}

function listClaimedDomains(balancer: unknown): Claim[] {
  const poolClaims = entriesAt(balancer, 'pools').flatMap(([pool, settings]) =>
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
  const frontendClaims = entriesAt(balancer, 'frontends').flatMap(([frontend, settings]): Claim[] => {
    const at = `balancer.frontends.${frontend}`
    const routes = listAt(settings, 'routes').flatMap(route => {
      const names = listDomainsUnderKey(route, 'host')
      return names.length === 0 ? ['*'] : names
    })
    const certified = listAt(settings, 'tls').flatMap(tls => listDomainsUnderKey(tls, 'hosts'))
    return [
      ...routes.map(name => ({ name, setting: `${at}.routes`, isRoute: true, frontend })),
      ...certified.map(name => ({ name, setting: `${at}.tls.hosts` })),
      ...listAt(settings, 'pool').map(() => ({ name: '*', setting: `${at}.pool`, frontend })),
    ]
  })
  return [...poolClaims, ...frontendClaims]
}

function entriesAt(value: unknown, key: string): [string, unknown][] {
  return isRecord(value) && isRecord(value[key]) ? Object.entries(value[key]) : []
}

function listAt(value: unknown, key: string): unknown[] {
  return isRecord(value) ? [value[key] ?? []].flat() : []
}

function listDomainsUnderKey(value: unknown, key: string): string[] {
  return listAt(value, key).map(name => hostOf(String(name)))
}

/**
 * Generates the maps in which HAProxy looks up domains. With maps, a request costs the same for 500
 * domains as for one, and runtime commands can change a domain without a reload.
 *
 * The entries are stored as comments at the end of HAProxy's configuration file, and the map files are
 * copied from there. This way, a plan shows the entries, and restoring the configuration file also
 * restores the maps that match its backends.
 */
import { hostOf, memoize } from '../../../base/tools/index.ts'
import { type BalancerConfig, ACME_LIST_PATTERN } from '../config/config.ts'
import { findFrontendForDomains, listRedirectedDomains } from '../config/domains.ts'
import type { FrontendSettings } from '../config/schema.ts'

type Route = FrontendSettings['routes'][number]
type RunDirConfig = Pick<BalancerConfig, 'runDir'>

/**
 * `domains.map` maps each domain to its pool. `https.map` lists the domains for which Muster obtains
 * certificates.
 */
const MAPS = ['domains.map', 'https.map'] as const
const HEADER = '\n# The entries of the maps. Muster copies them to the files with these names.\n'
const HOST = 'req.hdr(host),host_only'

/** Appends the map entries to a rendered configuration, if the configuration uses any of the maps. */
export function withMapEntries(text: string, config: BalancerConfig): string {
  const isUsed = MAPS.some(name => text.includes(mapPath(config, name)))
  return isUsed ? `${text}${HEADER}${buildMapEntries(config)}` : text
}

/** Returns the part of HAProxy's configuration file that contains the map entries. */
export function extractMapEntries(text: string): string {
  const start = text.lastIndexOf(HEADER)
  return start === -1 ? '' : text.slice(start)
}

/**
 * Returns the contents of each map file, keyed by path.
 * @param entries the result of `extractMapEntries`
 */
export function buildMapFiles(entries: string, place: RunDirConfig): Map<string, string> {
  const lines = entries.split('\n')
  const textOf = (prefix: string) =>
    lines.flatMap(line => (line.startsWith(prefix) ? `${line.slice(prefix.length)}\n` : [])).join('')
  return new Map(MAPS.map(name => [mapPath(place, name), textOf(`# ${name}: `)]))
}

/**
 * Splits a frontend's routes into those before the domain map, those in it, and those after it. The map
 * takes the first run of consecutive routes that come from the pools' domains. Wildcards are never in
 * the map, because their order matters.
 */
export function splitRoutesAroundDomainMap(frontend: FrontendSettings, config: BalancerConfig) {
  const { routes } = frontend
  const isDomainRoute = ({ host, path, pool }: Route) => {
    const { domains, redirect_from } = config.pools[pool] ?? {}
    const names = [...(domains ?? []), ...(redirect_from ?? [])].filter(name => !isWildcard(name))
    return path === null && host.length === 1 && names.some(name => hostOf(name) === host[0])
  }
  const start = isDomainsFrontend(frontend, config) ? routes.findIndex(isDomainRoute) : -1
  if (start === -1) return { before: routes, mapped: [], after: [] }
  let end = start
  while (end < routes.length && isDomainRoute(routes[end] as Route)) end++
  return { before: routes.slice(0, start), mapped: routes.slice(start, end), after: routes.slice(end) }
}

/**
 * Returns the template data for the single route that stands in for all the routes in the domain map.
 */
export function buildDomainMapRoute(config: BalancerConfig) {
  const pool = `var(txn.muster_site),map(${mapPath(config, 'domains.map')})`
  return {
    id: 'domains',
    hosts: [],
    pathTests: [],
    condition: `{ ${pool} -m found }`,
    pool: `%[${pool}]`,
  }
}

/** Returns the ACL tests that match the domains whose ACME challenges HAProxy responds to. */
export function challengeAclTests(config: BalancerConfig): string[] {
  const hosts = listAcmeDomains(config)
  if (hosts.length === 0) return []
  const inMap = `${HOST},map(${mapPath(config, 'https.map')}) -m found`
  return [inMap, ...hosts.filter(isWildcard).map(buildHostAclTest)]
}

/** Returns the ACL tests for the domains that a frontend redirects to HTTPS. */
export function redirectAclTests(frontend: FrontendSettings, config: BalancerConfig): string[] {
  const domains = listRedirectedDomains(frontend.tls?.hosts ?? [], config.pools)
  if (domains.length === 0 || !isDomainsFrontend(frontend, config)) return domains.map(buildHostAclTest)
  const inMap = `${HOST},map(${mapPath(config, 'https.map')}) -m str redirect`
  return [inMap, ...domains.filter(isWildcard).map(buildHostAclTest)]
}

/**
 * Removes the list of ACME certificates from a configuration, to speed up `haproxy -c`. Muster has
 * already validated these certificates, and HAProxy needs 3 ms to load each one.
 */
export function withoutAcmeCertificates(text: string): string {
  return text.replace(/ crt-list (\S+)/g, (option, path) =>
    ACME_LIST_PATTERN.test(path) ? '' : option,
  )
}

const buildMapEntries = memoize((config: BalancerConfig): string => {
  const routes = Object.values(config.frontends).flatMap(
    each => splitRoutesAroundDomainMap(each, config).mapped,
  )
  const pools = new Map(routes.toReversed().map(({ host, pool }) => [host[0], pool])) // the first route wins
  const redirected = new Set(listRedirectedDomains(listAcmeDomains(config), config.pools))
  const https = new Set(listAcmeDomains(config).filter(host => !isWildcard(host)))
  const lines = [
    ...[...pools].map(([host, pool]) => `# domains.map: ${host} ${pool}\n`),
    ...[...https].map(
      host => `# https.map: ${host} ${redirected.has(host) ? 'redirect' : 'optional'}\n`,
    ),
  ]
  return lines.sort().join('')
})

function listAcmeDomains({ frontends }: BalancerConfig): string[] {
  return Object.values(frontends).flatMap(({ tls }) => tls?.hosts ?? [])
}

function isDomainsFrontend(frontend: FrontendSettings, { frontends }: BalancerConfig): boolean {
  return findFrontendForDomains(frontends)?.[1] === frontend
}

function buildHostAclTest(host: string): string {
  return `${HOST} -i -m ${isWildcard(host) ? `end ${host.slice(1)}` : `str ${host}`}`
}

function isWildcard(domain: string): boolean {
  return domain.includes('*')
}

function mapPath({ runDir }: RunDirConfig, name: (typeof MAPS)[number]): string {
  return `${runDir}/${name}`
}

import {
  CERTIFICATE_LABEL_MESSAGE,
  type ContainerFacts,
  LabelReader,
  type HarmlessLabels,
  extractHost,
  type LabeledRoute,
  type LabeledServer,
  type LabelProblem,
  splitList,
  EMPTY_PARSED_LABELS,
  derivePoolName,
  type ParsedLabels,
  parseIntegerInRange,
  explainMissingPort,
  reportUnknownLabels,
} from './parsed-labels.ts'

/**
 * Matches the labels of caddy-docker-proxy. A numbered prefix such as `caddy_1` defines an additional
 * site.
 */
export const CADDY_LABEL = /^caddy(?:_\d+)?(?=\.|$)/i

const HARMLESS: HarmlessLabels = [
  [/^[^.]+\.tls(?:\.(?:dns|issuer|resolvers|protocols|ca)\b.*)?$/, CERTIFICATE_LABEL_MESSAGE],
  [/^[^.]+\.(?:encode|log|header)(?:_\d+)?(?:\.|$)/, 'has no effect'],
]
const SITE_LABEL = /^[^.]+(?:$|\.(?:address|reverse_proxy))/
const ADDRESS = /^(?:https?:\/\/)?([*\w.-]+)(?::(?:80|443))?$/
const UPSTREAMS = /^\{\{ ?upstreams(?: http)?(?: (\d+))? ?\}\}$/

/**
 * Parses the labels of caddy-docker-proxy. Only sites that proxy all their requests are supported, such
 * as `caddy=example.org` with `caddy.reverse_proxy={{upstreams 8080}}`.
 */
export function parseCaddyLabels(container: ContainerFacts): ParsedLabels {
  const given = new LabelReader(container.labels, 'caddy')
  const unreadLabels = () => given.listUnreadLabels().filter(label => CADDY_LABEL.test(label))
  // Labels that don't define a site are typically the global options on Caddy's own container.
  if (!unreadLabels().some(label => SITE_LABEL.test(label)))
    return reportUnknownLabels(EMPTY_PARSED_LABELS, unreadLabels(), [
      [CADDY_LABEL, 'has no effect without a site, such as caddy=example.org'],
    ])
  const siteLabels = new Set(unreadLabels().map(label => CADDY_LABEL.exec(label)?.[0] ?? ''))
  const sites = [...siteLabels].map(site => parseSite(site, given, container))
  const servers = sites.flatMap(site => site.servers)
  const routes = sites.flatMap(site => site.routes)
  const problems = sites.flatMap(site => site.problems)
  return reportUnknownLabels({ servers, routes, problems }, unreadLabels(), HARMLESS)
}

/**
 * Parses the labels of one site.
 * @param site the prefix of the site's labels, such as `caddy` or `caddy_1`
 */
function parseSite(site: string, given: LabelReader, container: ContainerFacts): ParsedLabels {
  const servers: LabeledServer[] = []
  const routes: LabeledRoute[] = []
  const problems: LabelProblem[] = []
  const refuse = (label: string, problem: string) =>
    void problems.push({ label, problem, isRefusal: true })
  const addresses = splitList(given.take(site) ?? '')
  const hosts = addresses.flatMap(address => ADDRESS.exec(address)?.[1] ?? []).map(host => ({ host }))
  if (addresses.length === 0) refuse(site, 'must be set to a domain such as www.example.org')
  else if (hosts.length < addresses.length)
    refuse(site, 'must contain domains such as www.example.org, without a path or a port')
  // If an address is unsupported, still add a route for its domain. The route has no pool, so it blocks
  // the domain, and no other site gets its requests. Do the same for `caddy.address`, the label in
  // which the first version of caddy-docker-proxy lists its domains.
  const unserved = [...addresses, ...splitList(container.labels[`${site}.address`] ?? '')]
    .map(extractHost)
    .filter(name => ADDRESS.test(name) && !hosts.some(({ host }) => host === name))
  routes.push(...unserved.map(host => ({ host })))
  const label = `${site}.reverse_proxy`
  const [upstreams, portText] = UPSTREAMS.exec(given.take(label) ?? '') ?? []
  const port = upstreams === undefined ? undefined : parseIntegerInRange(portText ?? '80', 1, 65535)
  const isGuess = portText === undefined && container.isOnHostNetwork === true
  if (port === undefined)
    refuse(label, 'must be set to "{{upstreams PORT}}"; no other value is supported')
  else if (isGuess) refuse(label, `a port ${explainMissingPort(container)}`)
  const pool = port === undefined || isGuess || hosts.length === 0 ? undefined : derivePoolName(hosts)
  if (pool !== undefined && port !== undefined) servers.push({ pool, port, settings: {} })
  routes.push(...hosts.map(route => ({ ...route, pool })))
  // Caddy would get a certificate for such an address and redirect HTTP to HTTPS, so warn that the
  // label doesn't do that here.
  if (pool !== undefined && addresses.some(address => !/^http:|:80$/.test(address)))
    problems.push({
      label: site,
      problem:
        'does not enable HTTPS: certificates and redirects are configured on the load balancer (frontends.NAME.tls)',
    })
  return { servers, routes, problems }
}

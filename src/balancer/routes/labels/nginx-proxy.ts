import {
  CERTIFICATE_LABEL_MESSAGE,
  type ContainerFacts,
  type HarmlessLabels,
  type LabelProblem,
  splitList,
  derivePoolName,
  type ParsedLabels,
  refuseContainer,
  parseIntegerInRange,
  explainMissingPort,
  reportUnknownLabels,
} from './parsed-labels.ts'

/**
 * Matches the environment variables and labels of nginx-proxy, but not `VIRTUAL_ENV`, which belongs to
 * Python.
 */
export const NGINX_PROXY_NAME = /^(?:VIRTUAL_(?!ENV)|com\.github\.nginx-proxy\.)/
/**
 * Additional environment variables of nginx-proxy. Applications use these names too, so they are only
 * read if the container also has a variable or label that matches `NGINX_PROXY_NAME`.
 */
const FURTHER_VARIABLES =
  /^(?:(?:LETSENCRYPT|ACME)_HOST|CERT_NAME|HTTPS_METHOD|SSL_POLICY|HSTS|NETWORK_ACCESS|SERVER_TOKENS|ENABLE_HTTP_ON_MISSING_CERT|EXTERNAL_HTTPS?_PORT)$/
const HANDLED_VARIABLES = /^(?:VIRTUAL_(?:HOST|PORT|PATH|PROTO)|NETWORK_ACCESS)$/

const HARMLESS: HarmlessLabels = [
  [
    /^(?:(?:LETSENCRYPT|ACME)_HOST|CERT_NAME|HTTPS_METHOD|SSL_POLICY|HSTS|ENABLE_HTTP_ON_MISSING_CERT)$/,
    CERTIFICATE_LABEL_MESSAGE,
  ],
  [/^(?:SERVER_TOKENS|VIRTUAL_NETWORK|VIRTUAL_ROOT)$/, 'has no effect'],
  [
    /\.nginx-proxy\.(?:keepalive|loadbalance|http[23]\.enable|trust-default-cert|non-get-redirect|debug-endpoint)$/,
    'has no effect',
  ],
]

/**
 * The unsupported environment variables that make Muster refuse a container, each with its message.
 * Ignoring them would change which requests arrive, or what the application receives.
 */
const REFUSED: Readonly<Record<string, string>> = {
  VIRTUAL_HOST_MULTIPORTS: 'is not supported; use VIRTUAL_HOST and VIRTUAL_PORT',
  VIRTUAL_DEST: 'is not supported, and ignoring it would send the full path to the application',
  NETWORK_ACCESS:
    'is not supported, and ignoring it would open the application to requests from any address',
}

/**
 * Parses the environment variables of nginx-proxy: `VIRTUAL_HOST`, `VIRTUAL_PORT`, `VIRTUAL_PATH` and
 * `VIRTUAL_PROTO`.
 */
export function parseNginxProxyVariables(container: ContainerFacts): ParsedLabels {
  const { env, ports, isOnHostNetwork } = container
  const { VIRTUAL_PORT: portText, VIRTUAL_PROTO: protocol = 'http', VIRTUAL_PATH: prefix = '/' } = env
  const problems: LabelProblem[] = []
  const report = (label: string, problem: string) =>
    void problems.push({ label, problem, isRefusal: true })
  const rest = listUnhandledLabelsAndVariables(container)
  const hosts = parseVirtualHosts(env, report)
  const path = prefix === '/' || prefix.startsWith('~') ? undefined : `${prefix}*`
  const routes = hosts.map(host => ({ host, path }))
  const refuse = (label: string, problem: string): ParsedLabels => {
    report(label, problem)
    return reportUnknownLabels(
      refuseContainer(routes, problems),
      rest.filter(name => name !== label),
      HARMLESS,
    )
  }
  for (const [name, problem] of Object.entries(REFUSED))
    if (env[name] && env[name] !== 'external') return refuse(name, problem)
  if (routes.length === 0) return refuse('VIRTUAL_HOST', 'must contain a domain')
  if (protocol !== 'http' && protocol !== 'https')
    return refuse('VIRTUAL_PROTO', `${protocol} is not supported, only http and https`)
  if (prefix.startsWith('~'))
    return refuse('VIRTUAL_PATH', 'must be a path prefix, not a regular expression')
  if (!portText && isOnHostNetwork) return refuse('VIRTUAL_PORT', explainMissingPort(container))
  const port = portText ? parseIntegerInRange(portText, 1, 65535) : ports.length === 1 ? ports[0] : 80
  if (port === undefined) return refuse('VIRTUAL_PORT', 'must be a port between 1 and 65535')
  // Don't verify the server's certificate, because nginx doesn't either.
  const settings = protocol === 'https' ? { server_tls: { verify: 'none' } } : {}
  // Give each domain its own pool, because another container may serve only one of these domains.
  const sites = routes.map(route => ({ ...route, pool: derivePoolName([route]) }))
  const servers = sites.map(({ pool }) => ({ pool, port, settings }))
  return reportUnknownLabels({ servers, routes: sites, problems }, rest, HARMLESS)
}

/** Lists the container's nginx-proxy labels and environment variables that Muster doesn't handle. */
function listUnhandledLabelsAndVariables({ env, labels }: ContainerFacts): string[] {
  return [
    ...Object.keys(labels).filter(name => NGINX_PROXY_NAME.test(name)),
    ...Object.keys(env).filter(
      name => env[name] && (NGINX_PROXY_NAME.test(name) || FURTHER_VARIABLES.test(name)),
    ),
  ].filter(name => !HANDLED_VARIABLES.test(name))
}

/** Returns the domains that the container asks for, and reports unsupported patterns. */
function parseVirtualHosts(
  env: ContainerFacts['env'],
  report: (label: string, problem: string) => void,
): string[] {
  const hosts = new Set<string>()
  for (const host of splitList(env['VIRTUAL_HOST'] ?? ''))
    if (host.startsWith('~') || host.endsWith('.*'))
      report(
        'VIRTUAL_HOST',
        `must contain domains such as www.example.org or *.example.org, not ${host}`,
      )
    else hosts.add(host)
  for (const [, host = ''] of (env['VIRTUAL_HOST_MULTIPORTS'] ?? '').matchAll(
    /([\w-]+(?:\.[\w-]+)+)"?\s*:/g,
  ))
    hosts.add(host.toLowerCase())
  return [...hosts]
}

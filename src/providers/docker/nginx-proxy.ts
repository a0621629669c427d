import {
  type ContainerFacts,
  Given,
  type LabelProblem,
  listOf,
  poolNameFor,
  type Reading,
  toNumber,
  whyPortIsNeeded,
} from './reading.ts'

const CERTIFICATES =
  'has no effect: certificates and redirects are settings of the balancer (frontends.NAME.tls)'

/** Variables of nginx-proxy without which the site still works. */
const WITHOUT_EFFECT: Readonly<Record<string, string>> = {
  LETSENCRYPT_HOST: CERTIFICATES,
  ACME_HOST: CERTIFICATES,
  CERT_NAME: CERTIFICATES,
  HTTPS_METHOD: CERTIFICATES,
  SSL_POLICY: CERTIFICATES,
  HSTS: CERTIFICATES,
}

/** Variables that would change which requests arrive, or what the application gets. */
const REFUSED: Readonly<Record<string, string>> = {
  VIRTUAL_HOST_MULTIPORTS: 'is not supported; write VIRTUAL_HOST and VIRTUAL_PORT',
  VIRTUAL_DEST: 'is not supported: the application would get the whole path',
  NETWORK_ACCESS: 'is not supported: requests from everywhere would arrive',
}

/** Reads the variables of nginx-proxy: `VIRTUAL_HOST`, `VIRTUAL_PORT`, `VIRTUAL_PATH` and `VIRTUAL_PROTO`. */
export function readNginxProxy(container: ContainerFacts): Reading {
  const { env, labels, ports, isOnHostNetwork } = container
  const { VIRTUAL_PORT: portText, VIRTUAL_PROTO: protocol = 'http', VIRTUAL_PATH: prefix = '/' } = env
  const problems: LabelProblem[] = []
  const report = (label: string, problem: string) => void problems.push({ label, problem })
  const hosts = new Set<string>()
  for (const host of listOf(env['VIRTUAL_HOST'] ?? ''))
    if (host.startsWith('~') || host.endsWith('.*'))
      report('VIRTUAL_HOST', `takes names such as www.example.org or *.example.org, not ${host}`)
    else hosts.add(host)
  const path = prefix === '/' || prefix.startsWith('~') ? undefined : prefix
  const routes = [...hosts].map(host => ({ host, path }))
  const refuse = (label: string, problem: string): Reading => {
    const refusal = { label, problem: `${problem}. The container gets no requests` }
    return { servers: [], routes, problems: [refusal] }
  }
  for (const [name, problem] of Object.entries(REFUSED))
    if (env[name] && env[name] !== 'external') return refuse(name, problem)
  if (protocol !== 'http' && protocol !== 'https')
    return refuse('VIRTUAL_PROTO', `${protocol} is not supported, only http and https`)
  if (prefix.startsWith('~'))
    return refuse('VIRTUAL_PATH', 'takes the beginning of a path, no regular expression')
  if (!portText && isOnHostNetwork) return refuse('VIRTUAL_PORT', whyPortIsNeeded(container))
  const port = portText ? toNumber(portText, 1, 65535) : ports.length === 1 ? ports[0] : 80
  if (port === undefined) return refuse('VIRTUAL_PORT', 'takes a port, 1 to 65535')
  for (const [name, problem] of Object.entries(WITHOUT_EFFECT)) if (env[name]) report(name, problem)
  for (const label of new Given(labels, 'com.github.nginx-proxy.').rest())
    report(label, 'has no effect')
  // nginx does not check the certificates of servers.
  const settings = protocol === 'https' ? { server_tls: { verify: 'none' } } : {}
  // Other containers can have only one of these hosts, so each has its own pool.
  const sites = routes.map(route => ({ ...route, pool: poolNameFor([route]) }))
  return { servers: sites.map(({ pool }) => ({ pool, port, settings })), routes: sites, problems }
}

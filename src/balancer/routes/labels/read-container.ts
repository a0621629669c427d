import { balancer } from '../../haproxy/config/schema.ts'
import { LABEL_POOL_PREFIX } from '../route-group.ts'
import { CADDY_LABEL, parseCaddyLabels } from './caddy.ts'
import { parseMusterLabels } from './muster-labels.ts'
import { NGINX_PROXY_NAME, parseNginxProxyVariables } from './nginx-proxy.ts'
import {
  type ContainerFacts,
  extractHost,
  type LabeledRoute,
  type LabelProblem,
  EMPTY_PARSED_LABELS,
  type ParsedLabels,
} from './parsed-labels.ts'
import { parseTraefikLabels } from './traefik.ts'

const PROBLEM_CHARS_MAX = 300
const PROBLEMS_MAX = 200
const ROUTES_MAX = 100
const HOST_NAMES = 'must contain domains such as www.example.org or *.example.org'
const FROM_IMAGE =
  'has no effect, because it comes from the image. Labels and environment variables count only if they are set on the container'
/**
 * The problem that is reported for a container started by `docker compose run`. Compose gives such a
 * container the labels of its service, but it must not get requests.
 */
const ONE_OFF = {
  label: 'com.docker.compose.oneoff',
  problem: 'marks a one-off job started by docker compose run, so the container gets no requests',
}

/**
 * The tools whose labels and environment variables Muster reads, in order of precedence. `hostLabel` is
 * the label under which an invalid domain or path is reported.
 */
const LABEL_DIALECTS = [
  { tool: 'Muster', names: /^muster\./i, hostLabel: 'muster.host', read: parseMusterLabels },
  { tool: 'Traefik', names: /^traefik\./i, hostLabel: 'traefik.http', read: parseTraefikLabels },
  {
    tool: 'nginx-proxy',
    names: NGINX_PROXY_NAME,
    hostLabel: 'VIRTUAL_HOST',
    read: parseNginxProxyVariables,
  },
  { tool: 'Caddy', names: CADDY_LABEL, hostLabel: 'caddy', read: parseCaddyLabels },
] as const
/**
 * Matches labels that can restrict access to a site. These labels apply even if they come from the
 * image, because ignoring them would leave a protected site open.
 */
const ACCESS_CONTROL_LABEL =
  /\.(?:middlewares|entrypoints|tls\.options|ssl_verify_client)$|^caddy[^.]*\.(?!reverse_proxy$)/i
const DISABLING_LABEL = /^traefik\.enable=(?:0|f|false)$/i

/**
 * Parses a container's labels and environment variables into servers and routes. If the container has
 * labels for several tools, only the first tool in `LABEL_DIALECTS` is used. Each label of these tools either
 * takes effect or is listed in `problems`. Labels are untrusted input, so the result only contains
 * valid domains, paths and settings. Labels that come from the image can't claim routes.
 */
export function parseContainerLabels(container: ContainerFacts): ParsedLabels {
  const { labels, env, image } = container
  const inherited = [
    ...findInheritedNames(labels, image?.labels),
    ...findInheritedNames(env, image?.env),
  ]
  const names = listRoutingLabelsAndVariables({
    labels: omitKeys(labels, inherited),
    env: omitKeys(env, inherited),
  })
  const hasOwnRule = names.some(name => /^traefik\.http\.routers\..*\.rule$/i.test(name))
  const isSwitch = (name: string) =>
    DISABLING_LABEL.test(`${name}=${labels[name]}`) || (hasOwnRule && name === 'traefik.enable')
  const ignored = inherited.filter(name => !ACCESS_CONTROL_LABEL.test(name) && !isSwitch(name))
  if (names.includes('muster.agent')) return EMPTY_PARSED_LABELS // skip containers that a Muster agent runs itself
  const withoutInherited = {
    ...container,
    labels: omitKeys(labels, ignored),
    env: omitKeys(env, ignored),
  }
  const kinds = LABEL_DIALECTS.filter(kind => names.some(name => kind.names.test(name)))
  const readings = kinds.map(kind => ({ ...kind, reading: kind.read(withoutInherited) }))
  const [first, ...others] = readings.filter(({ reading }) => !reading.isOff)
  const imageProblems = ignored.map(label => ({ label, problem: FROM_IMAGE }))
  if (first === undefined)
    return kinds.length > 0
      ? { ...EMPTY_PARSED_LABELS, isOff: true }
      : validateParsedLabels(EMPTY_PARSED_LABELS, '', imageProblems)
  if (labels[ONE_OFF.label] === 'True') return validateParsedLabels(EMPTY_PARSED_LABELS, '', [ONE_OFF])
  const { reading, hostLabel, tool } = first
  const unusedRoutes = others
    .flatMap(other => other.reading.routes)
    .filter(({ host }) => !reading.routes.some(route => route.host === host))
    .map(({ host }) => ({ host }))
  const problem = `has no effect, because the container also has labels for ${tool}`
  const unused = names
    .filter(name => others.some(other => other.names.test(name)))
    .map(label => ({ label, problem, isRefusal: unusedRoutes.length > 0 }))
  return validateParsedLabels({ ...reading, routes: [...reading.routes, ...unusedRoutes] }, hostLabel, [
    ...imageProblems,
    ...unused,
  ])
}

function omitKeys(all: ContainerFacts['labels'], names: readonly string[]): ContainerFacts['labels'] {
  const leftOut = new Set(names)
  return Object.fromEntries(Object.entries(all).filter(([name]) => !leftOut.has(name)))
}

/**
 * Limits the problems to `PROBLEMS_MAX`, because an image can have thousands of labels. Refusals are
 * kept first, because they decide whether the container gets requests.
 */
function limitProblems(problems: readonly LabelProblem[]): readonly LabelProblem[] {
  if (problems.length <= PROBLEMS_MAX) return problems
  const sorted = problems.toSorted(
    (a, b) => Number(b.isRefusal ?? false) - Number(a.isRefusal ?? false),
  )
  const more = { label: `${problems.length - PROBLEMS_MAX} more labels`, problem: 'also have problems' }
  return [...sorted.slice(0, PROBLEMS_MAX), more]
}

/**
 * Returns the names of the labels and environment variables that belong to one of the tools in `LABEL_DIALECTS`.
 */
function listRoutingLabelsAndVariables({
  labels,
  env,
}: Pick<ContainerFacts, 'labels' | 'env'>): string[] {
  const variables = Object.keys(env).filter(name => name.startsWith('VIRTUAL_') && env[name] !== '')
  return [...Object.keys(labels), ...variables].filter(isRoutingLabelOrVariable)
}

function isRoutingLabelOrVariable(name: string): boolean {
  return LABEL_DIALECTS.some(({ names }) => names.test(name))
}

/**
 * Returns the names of the routing labels or environment variables that come from the image. Docker
 * doesn't report where a label comes from, so a label counts as inherited if the image has the same
 * label with the same value.
 */
function findInheritedNames(
  containerValues: ContainerFacts['labels'],
  imageValues: ContainerFacts['labels'] = {},
): string[] {
  return Object.keys(containerValues).filter(
    name => isRoutingLabelOrVariable(name) && containerValues[name] === imageValues[name],
  )
}

/**
 * Validates routes and servers against the schema of the `balancer` settings. Invalid routes and
 * servers are removed, and a problem is added for each.
 * @param label the label under which the new problems are reported
 */
function validateParsedLabels(
  reading: ParsedLabels,
  label: string,
  earlier: readonly LabelProblem[],
): ParsedLabels {
  const problems = [...earlier, ...reading.problems]
  const accepts = (pool: string, settings: object, route: object) => {
    const problem = findSchemaProblem(pool, settings, route)
    if (problem !== undefined) problems.push({ label, problem, isRefusal: true })
    return problem === undefined
  }
  const isHost = (host: string) => findSchemaProblem('web', {}, { host }) === undefined
  if (reading.routes.length > ROUTES_MAX)
    problems.push({ label, problem: `only the first ${ROUTES_MAX} routes are used`, isRefusal: true })
  const routes = reading.routes.slice(0, ROUTES_MAX).flatMap((route): LabeledRoute[] => {
    const { host, path, except = [] } = route
    if (!isHost(host)) {
      problems.push({ label, problem: `${HOST_NAMES}, not ${host}`, isRefusal: true })
      // For an invalid value such as `a.org:9000`, still block the domain `a.org`, so that no other
      // site gets its requests.
      const name = extractHost(host)
      return isHost(name) && !reading.routes.some(other => other.host === name) ? [{ host: name }] : []
    }
    const paths = [path ?? [], except].flat()
    return [paths.every(other => accepts('web', {}, { path: other })) ? route : { host }]
  })
  const isUsed = (pool: string) =>
    !pool.startsWith(LABEL_POOL_PREFIX) || routes.some(route => route.pool === pool)
  const servers = reading.servers.filter(
    ({ pool, settings }) => isUsed(pool) && accepts(pool, settings, { host: 'example.org' }),
  )
  return {
    servers,
    ranked: reading.ranked?.slice(0, ROUTES_MAX),
    routes: routes.map(({ pool, ...route }) =>
      servers.some(server => server.pool === pool) ? { ...route, pool } : route,
    ),
    problems: limitProblems(problems).map(({ label, problem, isRefusal }) => ({
      isRefusal,
      label: sanitizeLabelText(label),
      problem: sanitizeLabelText(problem),
    })),
  }
}

function findSchemaProblem(pool: string, settings: object, route: object): string | undefined {
  const frontends = { labels: { bind: ':80', pool, routes: [{ ...route, pool }] } }
  return balancer.safeParse({ frontends, pools: { [pool]: settings } }).error?.issues[0]?.message
}

/**
 * Replaces line breaks and control characters with spaces, and limits the length. Labels can contain
 * such characters, which must not get into a log or a terminal.
 */
export function sanitizeLabelText(text: string): string {
  return text.replace(/[\p{Cc}\p{Cf}\u2028\u2029]+/gu, ' ').slice(0, PROBLEM_CHARS_MAX)
}

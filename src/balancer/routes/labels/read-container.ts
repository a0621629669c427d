import { balancer } from '../../haproxy/config/schema.ts'
import { LABEL_POOL_PREFIX } from '../route-group.ts'
import { OF_CADDY, readCaddy } from './caddy.ts'
import { readMusterLabels } from './muster-labels.ts'
import { OF_NGINX_PROXY, readNginxProxy } from './nginx-proxy.ts'
import {
  type ContainerFacts,
  hostOf,
  type LabeledRoute,
  type LabelProblem,
  NOTHING,
  type ParsedLabels,
} from './reading.ts'
import { readTraefik } from './traefik.ts'

const PROBLEM_CHARS_MAX = 300
const PROBLEMS_MAX = 200
const ROUTES_MAX = 100
const HOST_NAMES = 'must contain domains such as www.example.org or *.example.org'
const FROM_IMAGE =
  'has no effect, because it comes from the image. Labels and environment variables count only if they are set on the container'
/** The problem for a container of `docker compose run`. Compose gives it the labels of its service. */
const ONE_OFF = {
  label: 'com.docker.compose.oneoff',
  problem: 'marks a one-off job started by docker compose run, so the container gets no requests',
}

/**
 * The tools whose labels and variables Muster reads, in order of precedence. `hostLabel` is the label
 * that an error names if a host or a path is invalid.
 */
const KINDS = [
  { tool: 'Muster', names: /^muster\./i, hostLabel: 'muster.host', read: readMusterLabels },
  { tool: 'Traefik', names: /^traefik\./i, hostLabel: 'traefik.http', read: readTraefik },
  { tool: 'nginx-proxy', names: OF_NGINX_PROXY, hostLabel: 'VIRTUAL_HOST', read: readNginxProxy },
  { tool: 'Caddy', names: OF_CADDY, hostLabel: 'caddy', read: readCaddy },
] as const
/**
 * Matches labels that can restrict access to a site. They count even if they come from the image,
 * because ignoring them would leave a protected site open.
 */
const PROTECTS =
  /\.(?:middlewares|entrypoints|tls\.options|ssl_verify_client)$|^caddy[^.]*\.(?!reverse_proxy$)/i
const SWITCHES_OFF = /^traefik\.enable=(?:0|f|false)$/i

/**
 * Parses a container's labels and variables into servers and routes. If it has labels of several tools,
 * only the first tool in `KINDS` is used. Each label of these tools either takes effect, or is listed in
 * `problems`. Labels are untrusted input, so the result has only valid hosts, paths and settings. Labels
 * that come from the image cannot claim requests.
 */
export function readContainer(container: ContainerFacts): ParsedLabels {
  const { labels, env, image } = container
  const inherited = [...sameAsks(labels, image?.labels), ...sameAsks(env, image?.env)]
  const names = asksOf({ labels: without(labels, inherited), env: without(env, inherited) })
  const hasOwnRule = names.some(name => /^traefik\.http\.routers\..*\.rule$/i.test(name))
  const isSwitch = (name: string) =>
    SWITCHES_OFF.test(`${name}=${labels[name]}`) || (hasOwnRule && name === 'traefik.enable')
  const ignored = inherited.filter(name => !PROTECTS.test(name) && !isSwitch(name))
  if (names.includes('muster.agent')) return NOTHING // a service of an agent
  const own = { ...container, labels: without(labels, ignored), env: without(env, ignored) }
  const kinds = KINDS.filter(kind => names.some(name => kind.names.test(name)))
  const readings = kinds.map(kind => ({ ...kind, reading: kind.read(own) }))
  const [first, ...others] = readings.filter(({ reading }) => !reading.isOff)
  const ofImage = ignored.map(label => ({ label, problem: FROM_IMAGE }))
  if (first === undefined)
    return kinds.length > 0 ? { ...NOTHING, isOff: true } : valid(NOTHING, '', ofImage)
  if (labels[ONE_OFF.label] === 'True') return valid(NOTHING, '', [ONE_OFF])
  const { reading, hostLabel, tool } = first
  const unusedRoutes = others
    .flatMap(other => other.reading.routes)
    .filter(({ host }) => !reading.routes.some(route => route.host === host))
    .map(({ host }) => ({ host }))
  const problem = `has no effect, because the container also has labels for ${tool}`
  const unused = names
    .filter(name => others.some(other => other.names.test(name)))
    .map(label => ({ label, problem, isRefusal: unusedRoutes.length > 0 }))
  return valid({ ...reading, routes: [...reading.routes, ...unusedRoutes] }, hostLabel, [
    ...ofImage,
    ...unused,
  ])
}

function without(all: ContainerFacts['labels'], names: readonly string[]): ContainerFacts['labels'] {
  const leftOut = new Set(names)
  return Object.fromEntries(Object.entries(all).filter(([name]) => !leftOut.has(name)))
}

/**
 * Limits the problems to `PROBLEMS_MAX`, because an image can have thousands of labels. Refusals are
 * kept first, because they decide whether the container gets requests.
 */
function atMost(problems: readonly LabelProblem[]): readonly LabelProblem[] {
  if (problems.length <= PROBLEMS_MAX) return problems
  const sorted = problems.toSorted(
    (a, b) => Number(b.isRefusal ?? false) - Number(a.isRefusal ?? false),
  )
  const more = { label: `${problems.length - PROBLEMS_MAX} more labels`, problem: 'also have problems' }
  return [...sorted.slice(0, PROBLEMS_MAX), more]
}

/** Lists the labels and variables that one of `KINDS` reads. */
function asksOf({ labels, env }: Pick<ContainerFacts, 'labels' | 'env'>): string[] {
  const variables = Object.keys(env).filter(name => name.startsWith('VIRTUAL_') && env[name] !== '')
  return [...Object.keys(labels), ...variables].filter(isAsk)
}

function isAsk(name: string): boolean {
  return KINDS.some(({ names }) => names.test(name))
}

/**
 * Returns the routing labels or variables that come from the image. The engine does not report where a
 * label comes from. So a label counts as inherited if the image has it with the same value.
 */
function sameAsks(own: ContainerFacts['labels'], ofImage: ContainerFacts['labels'] = {}): string[] {
  return Object.keys(own).filter(name => isAsk(name) && own[name] === ofImage[name])
}

/**
 * Checks routes and servers against the schema of `muster.yaml`. Removes the invalid ones, and adds a
 * problem for each.
 * @param label the label under which the new problems are reported
 */
function valid(reading: ParsedLabels, label: string, earlier: readonly LabelProblem[]): ParsedLabels {
  const problems = [...earlier, ...reading.problems]
  const accepts = (pool: string, settings: object, route: object) => {
    const problem = schemaProblemOf(pool, settings, route)
    if (problem !== undefined) problems.push({ label, problem, isRefusal: true })
    return problem === undefined
  }
  const isHost = (host: string) => schemaProblemOf('web', {}, { host }) === undefined
  if (reading.routes.length > ROUTES_MAX)
    problems.push({ label, problem: `only the first ${ROUTES_MAX} routes are used`, isRefusal: true })
  const routes = reading.routes.slice(0, ROUTES_MAX).flatMap((route): LabeledRoute[] => {
    const { host, path, except = [] } = route
    if (!isHost(host)) {
      problems.push({ label, problem: `${HOST_NAMES}, not ${host}`, isRefusal: true })
      // No other site may get the requests for `a.org:9000`.
      const name = hostOf(host)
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
    problems: atMost(problems).map(({ label, problem, isRefusal }) => ({
      isRefusal,
      label: printable(label),
      problem: printable(problem),
    })),
  }
}

function schemaProblemOf(pool: string, settings: object, route: object): string | undefined {
  const frontends = { labels: { bind: ':80', pool, routes: [{ ...route, pool }] } }
  return balancer.safeParse({ frontends, pools: { [pool]: settings } }).error?.issues[0]?.message
}

/**
 * Replaces line breaks and control characters with spaces, and limits the length. Labels can contain
 * such characters, which must not get into a log or a terminal.
 */
export function printable(text: string): string {
  return text.replace(/[\p{Cc}\p{Cf}\u2028\u2029]+/gu, ' ').slice(0, PROBLEM_CHARS_MAX)
}

import {
  CERTIFICATE_LABEL_MESSAGE,
  type ContainerFacts,
  findDefaultPort,
  LabelReader,
  type HarmlessLabels,
  type LabeledRoute,
  type LabeledServer,
  type LabelProblem,
  splitList,
  EMPTY_PARSED_LABELS,
  derivePoolName,
  type RankedRoute,
  type ParsedLabels,
  refuseContainer,
  parseIntegerInRange,
  explainMissingPort,
  reportUnknownLabels,
} from './parsed-labels.ts'
import { routeKey, routeKeyWithExceptions } from '../route-group.ts'
import { extractRuleHosts, parseTraefikRule, RuleError } from './traefik-rule.ts'

const ROUTERS = 'traefik.http.routers.'
const SERVICES = 'traefik.http.services.'
const MIDDLEWARES = 'traefik.http.middlewares.'
/**
 * Matches the usual names of Traefik's HTTP entry point. An entry point with any other name may be
 * restricted to certain clients, so Muster can't assume that its routes are public.
 */
const HTTP_ENTRY_POINT = /^(?:web|(?:web[-_]?)?(?:http|[iu]nsecured?))$/
const HTTPS_ENTRY_POINT = /^(?:(?:web[-_]?)?https|(?:web|https?)[-_]?(?:secured?|ssl|tls))$/
/**
 * The middleware types that are safe to ignore: the same clients still get the same pages. Any other
 * type could protect the site, or change the path.
 */
const HARMLESS_MIDDLEWARE =
  /^(?:buffering|circuitbreaker|compress|contenttype|errors|headers|ratelimit|redirectscheme|retry)$/
const PATH_MIDDLEWARE = /^(?:addprefix|(?:stripprefix|replacepath)(?:regex)?)$/

const NOT_ENABLED =
  'is missing, so Traefik may have kept this container private. Add traefik.enable=true to make it public. ' +
  "If Traefik ran without exposedByDefault=false, set docker.exposed_by_default: true in the agent's configuration on this host"

const VERSION_1_LABEL =
  /^traefik\.(?!http\.|tcp\.|udp\.)(?:[^.]+\.)?(?:frontend|backend|port|protocol|weight|domain)(?:\.|$)/

/**
 * The Traefik labels that are safe to ignore. Muster refuses a container that has any other unknown
 * label under `traefik.http`. Traefik likewise ignores all routers of such a container.
 */
const HARMLESS: HarmlessLabels = [
  [
    /^traefik\.http\.routers\.[^.]+\.tls(?:\.certresolver|\.domains\[\d+\]\.(?:main|sans))?$/,
    CERTIFICATE_LABEL_MESSAGE,
  ],
  [/^traefik\.http\.routers\.[^.]+\.observability\./, 'has no effect'],
  // Defining a middleware is harmless by itself. Each router that uses one is checked separately, based
  // on the middleware's type.
  [/^traefik\.http\.middlewares\./, 'has no effect'],
  [
    /^traefik\.http\.services\.[^.]+\.loadbalancer\.(?:sticky|(?:passive)?healthcheck|responseforwarding|serverstransport|strategy)(?:\.|$)/,
    'has no effect',
  ],
  [/^traefik\.(?:tcp|udp)\./, 'is not supported; TCP needs a frontend in muster.yaml'],
  [VERSION_1_LABEL, 'has no effect, because it is a Traefik 1 label'],
  [/^traefik\.(?!http\.)/, 'has no effect'],
]

/** Thrown if Muster can't set up a Traefik router or service as the labels describe it. */
class LabelError extends Error {
  readonly label: string
  constructor(label: string, problem: string) {
    super(problem)
    this.label = label
  }
}

interface Router extends Pick<RankedRoute, 'router' | 'priority' | 'entryPoints' | 'isForHttps'> {
  /** The router's routes. At this stage, each route's `pool` holds the name of the Traefik service. */
  readonly routes: readonly LabeledRoute[]
  readonly onlyRedirects: boolean
  /** True if the router's rule couldn't be parsed. `routes` then only contains the rule's domains. */
  readonly hasUnparsedRule?: boolean
  /**
   * Set if the routes must not be used, because they could let requests through that Traefik would stop.
   */
  readonly refusal?: LabelProblem | undefined
}

/** Parses the HTTP labels of Traefik 2 and 3. */
export function parseTraefikLabels(container: ContainerFacts): ParsedLabels {
  const given = new LabelReader(container.labels, 'traefik.')
  const enable = given.take('traefik.enable') ?? (container.isExposedByDefault ? 'true' : undefined)
  if (parseGoBoolean(enable) === false) return { ...EMPTY_PARSED_LABELS, isOff: true }
  given.take('traefik.docker.network') // not needed: the agent can reach containers on every network
  const old = given.listUnreadLabels().filter(label => VERSION_1_LABEL.test(label))
  if (old.length > 0 && given.listUnreadLabels('traefik.http.').length === 0)
    return refuseVersion1Labels(old, given)
  const middlewares = collectMiddlewareTypes(given)
  const problems: LabelProblem[] = []
  const report = (label: string, problem: string, isRefusal = true) =>
    void problems.push({ label, problem, isRefusal })
  const attempt = <T>(read: () => T): T[] => {
    try {
      return [read()]
    } catch (failure) {
      if (!(failure instanceof LabelError)) throw failure
      report(failure.label, failure.message)
      return []
    }
  }
  const automatic = deriveDefaultName(container)
  const isTcpOnly =
    given.listUnreadLabels().some(label => /^traefik\.(?:tcp|udp)\./.test(label)) &&
    given.listUnreadLabels('traefik.http.').length === 0
  const defaults = isTcpOnly ? [] : [automatic]
  const named = (names: string[]) => (names.length === 0 ? defaults : names)
  const serviceNames = named(given.listNamesAfterPrefix(SERVICES))
  const routerNames = named(given.listNamesAfterPrefix(ROUTERS))
  const servers = serviceNames.flatMap(name => attempt(() => parseService(name, given, container)))
  const context = { automatic, serviceNames, middlewares, report }
  const routers = routerNames.map(name => parseRouter(name, given, context))
  problems.push(...routers.flatMap(({ refusal }) => refusal ?? []))
  const byPriority = routers.toSorted((a, b) => b.priority - a.priority)
  const { ranked, ...sites } = assignPools(servers, byPriority)
  if (parseGoBoolean(enable))
    return {
      ...reportUnknownLabels({ ...sites, problems }, given.listUnreadLabels(), HARMLESS),
      ranked,
    }
  const problem = enable === undefined ? NOT_ENABLED : 'must be true or false'
  const all = [{ label: 'traefik.enable', problem, isRefusal: true }, ...problems]
  return reportUnknownLabels(refuseContainer(sites.routes, all), given.listUnreadLabels(), HARMLESS)
}

/**
 * Refuses a container that has Traefik 1 labels, and only extracts its domains so that they can be
 * blocked. Traefik 1 isn't supported, because its rules are different and it has had no fixes since 2021.
 */
function refuseVersion1Labels(labels: readonly string[], given: LabelReader): ParsedLabels {
  const problem =
    'is a Traefik 1 label. Use muster.host and muster.port, or the labels of Traefik 2 and 3'
  const hosts = labels.flatMap(label => {
    const value = given.take(label) ?? ''
    return label.endsWith('.frontend.rule') ? extractRuleHosts(value) : []
  })
  const problems = labels.map(label => ({ label, problem, isRefusal: true }))
  return reportUnknownLabels(
    refuseContainer(
      hosts.map(host => ({ host })),
      problems,
    ),
    given.listUnreadLabels(),
    HARMLESS,
  )
}

/**
 * Parses a boolean as Go does: `1`, `t`, `true`, `0`, `f` or `false`. Returns undefined for any other
 * string.
 */
function parseGoBoolean(text: string | undefined): boolean | undefined {
  if (/^(?:1|t|true)$/i.test(text ?? '')) return true
  return /^(?:0|f|false)$/i.test(text ?? '') ? false : undefined
}

/**
 * Makes a pool for each Traefik service that has allowed routes. The remaining routes get no pool, so
 * they are blocked.
 */
function assignPools(services: readonly LabeledServer[], routers: readonly Router[]) {
  const allowed = chooseSafeRoutes(routers)
  const sites = services.flatMap(service => {
    const routes = allowed.filter(({ pool }) => pool === service.pool)
    const pool = derivePoolName(routes, service.pool)
    return routes.length === 0
      ? []
      : { server: { ...service, pool }, routes, pool, service: service.pool }
  })
  const served = sites.flatMap(({ routes, pool }) => routes.map(route => ({ ...route, pool })))
  const unserved = routers
    .flatMap(({ routes }) => routes)
    .filter(route => !served.some(other => routeKey(other) === routeKey(route)))
    .map(({ host, path }) => ({ host, path }))
  const ranked = routers
    .filter(({ hasUnparsedRule, onlyRedirects }) => !hasUnparsedRule && !onlyRedirects)
    .flatMap(({ routes, refusal, router, priority, entryPoints, isForHttps }) =>
      routes.map((route): RankedRoute => {
        const site = refusal ? undefined : sites.find(({ service }) => service === route.pool)
        return { ...route, pool: site?.pool, router, priority, entryPoints, isForHttps }
      }),
    )
  return { servers: sites.map(({ server }) => server), routes: [...served, ...unserved], ranked }
}

/**
 * Returns the routes of a container that are safe to use. If Muster refuses one of the container's
 * routers, for example a router that requires a password for `/admin`, no route is safe. The requests
 * for `/admin` would otherwise reach the container unprotected, through the route for the whole site.
 *
 * The exception is a refused router whose routes are all served by accepted HTTPS routers too, because
 * Traefik then doesn't protect those routes either. An accepted HTTP router doesn't count, because it
 * often only redirects to HTTPS.
 */
function chooseSafeRoutes(routers: readonly Router[]): LabeledRoute[] {
  const allowed = routers.filter(
    ({ refusal, hasUnparsedRule }) => refusal === undefined && !hasUnparsedRule,
  )
  const open = allowed.filter(({ isForHttps }) => isForHttps).flatMap(({ routes }) => routes)
  const isOpen = (route: LabeledRoute) =>
    open.some(other => routeKeyWithExceptions(other) === routeKeyWithExceptions(route))
  const guarded = routers.filter(({ refusal }) => refusal !== undefined)
  const areHarmless = guarded.every(
    ({ routes, hasUnparsedRule }) => !hasUnparsedRule && routes.every(isOpen),
  )
  if (!areHarmless) return []
  // Muster uses the same routes for HTTP and HTTPS. If two routers ask for the same route, the HTTPS
  // router wins.
  const all = [...open, ...allowed.flatMap(({ routes }) => routes)]
  return all.filter((route, at) => all.findIndex(other => routeKey(other) === routeKey(route)) === at)
}

/**
 * Returns the default name for a container's router and service. With Compose, this is
 * `SERVICE-PROJECT`, so that all replicas of a Compose service share one pool. Otherwise, it is the
 * container's name.
 */
function deriveDefaultName({ name, labels }: ContainerFacts): string {
  const [service, project] = ['service', 'project'].map(key => labels[`com.docker.compose.${key}`])
  const whole = service && project ? `${service}-${project}` : name
  return whole.toLowerCase().replace(/[^a-z0-9]+/g, '-')
}

/**
 * Parses the labels of one Traefik service. It consumes all of them before throwing, so that an error
 * in one label doesn't make the other labels look unknown.
 */
function parseService(name: string, given: LabelReader, container: ContainerFacts): LabeledServer {
  const prefix = `${SERVICES}${name}.loadbalancer.`
  const errors: LabelError[] = []
  const fail = (key: string, problem: string) => void errors.push(new LabelError(prefix + key, problem))
  const takeNumber = (key: string, min: number, max: number) => {
    const text = given.take(prefix + key)
    const value = text === undefined ? undefined : parseIntegerInRange(text, min, max)
    if (text !== undefined && value === undefined) fail(key, `must be between ${min} and ${max}`)
    return value
  }
  const port = takeNumber('server.port', 1, 65535) ?? findDefaultPort(container)
  const weight = takeNumber('server.weight', 0, 256)
  const scheme = given.take(`${prefix}server.scheme`) ?? 'http'
  if (scheme !== 'http' && scheme !== 'https')
    fail('server.scheme', `must be http or https, not ${scheme}`)
  if (parseGoBoolean(given.take(`${prefix}passhostheader`) ?? 'true') !== true)
    fail(
      'passhostheader',
      "must be true, because Muster always forwards the request's Host header to the application",
    )
  const sticky = parseStickyLabels(`${prefix}sticky`, given)
  const check = parseHealthCheckLabels(`${prefix}healthcheck.`, given, takeNumber)
  if (errors[0] !== undefined) throw errors[0]
  if (port === undefined) throw new LabelError(`${prefix}server.port`, explainMissingPort(container))
  return {
    pool: name,
    port,
    weight,
    settings: {
      ...(scheme === 'https' && { server_tls: { verify: 'required' } }),
      ...(sticky && { sticky }),
      ...(check && { check }),
    },
  }
}

function parseStickyLabels(prefix: string, given: LabelReader): object | string | undefined {
  const hasSettings = given.listUnreadLabels(`${prefix}.cookie.`).length > 0
  const switches = [prefix, `${prefix}.cookie`].map(label =>
    given.takeIf(label, text => parseGoBoolean(text) !== undefined),
  )
  const cookie = given.take(`${prefix}.cookie.name`)
  // Accept `httponly=true` without doing anything, because HAProxy's cookie always has the HttpOnly
  // attribute.
  given.takeIf(`${prefix}.cookie.httponly`, text => parseGoBoolean(text) === true)
  if (cookie !== undefined) return { cookie }
  return hasSettings || switches.some(parseGoBoolean) ? 'cookie' : undefined
}

function parseHealthCheckLabels(
  prefix: string,
  given: LabelReader,
  takeNumber: (key: string, min: number, max: number) => number | undefined,
): object | undefined {
  const http = given.take(`${prefix}path`)
  if (http === undefined) return undefined
  const host = given.take(`${prefix}hostname`)
  const [interval, timeout = '5s'] = ['interval', 'timeout'].map(key => {
    const text = given.take(prefix + key)
    return /^\d+$/.test(text ?? '') ? `${text}s` : text
  })
  const port = takeNumber('healthcheck.port', 1, 65535)
  const expect = takeNumber('healthcheck.status', 100, 599)
  const check = { http, timeout, ...(interval && { interval }) }
  return { ...check, ...(host && { host }), ...(port && { port }), ...(expect && { expect }) }
}

interface RouterContext {
  readonly automatic: string
  readonly serviceNames: readonly string[]
  readonly middlewares: ReadonlyMap<string, string>
  readonly report: (label: string, problem: string, isRefusal?: boolean) => void
}

function parseRouter(name: string, given: LabelReader, context: RouterContext): Router {
  const prefix = `${ROUTERS}${name}.`
  const list = (key: string) => splitList(given.take(prefix + key) ?? '')
  const entryPoints = list('entrypoints')
  const middlewares = list('middlewares').map(middleware => {
    return { name: middleware, type: context.middlewares.get(middleware.replace(/@docker$/, '')) ?? '' }
  })
  const isForHttps =
    entryPoints.length === 0 || entryPoints.some(entryPoint => HTTPS_ENTRY_POINT.test(entryPoint))
  const refusal = findRouterRefusal(
    prefix,
    entryPoints,
    middlewares,
    given.take(`${prefix}tls.options`),
  )
  const rule = given.take(`${prefix}rule`) ?? `Host(\`${context.automatic}\`)`
  given.take(`${prefix}rulesyntax`) // the rule parser understands both the v2 and the v3 syntax
  const pool = chooseService(prefix, given, context)
  const onlyRedirects = !isForHttps && middlewares.some(({ type }) => type === 'redirectscheme')
  // As in Traefik, a router's priority defaults to the length of its rule.
  const written = given.takeIf(`${prefix}priority`, text => /^[+-]?\d{1,19}$/.test(text))
  const priority = Number(written) || rule.length
  const facts = { router: name, priority, entryPoints, isForHttps, onlyRedirects, refusal }
  if (onlyRedirects) context.report(`${prefix}middlewares`, CERTIFICATE_LABEL_MESSAGE, false)
  if (entryPoints.length > 0 && entryPoints.every(name => HTTPS_ENTRY_POINT.test(name)))
    context.report(`${prefix}entrypoints`, CERTIFICATE_LABEL_MESSAGE, false)
  const unusual = entryPoints.filter(name => !isHttpOrHttpsEntryPoint(name))
  if (unusual.length > 0 && unusual.length < entryPoints.length)
    context.report(
      `${prefix}entrypoints`,
      `${unusual.join(', ')} has no effect: the site is served on all of the load balancer's HTTP frontends`,
      false,
    )
  try {
    const routes = parseTraefikRule(rule).map(({ host, ...paths }) => {
      if (host === undefined) throw new RuleError('needs a domain, such as Host(`example.org`)')
      return { host, ...paths, pool: onlyRedirects ? undefined : pool }
    })
    return { routes, ...facts }
  } catch (failure) {
    if (!(failure instanceof RuleError)) throw failure
    context.report(`${prefix}rule`, `${failure.message}. This router gets no requests`)
    return { routes: extractRuleHosts(rule).map(host => ({ host })), hasUnparsedRule: true, ...facts }
  }
}

function chooseService(
  prefix: string,
  given: LabelReader,
  { serviceNames, report }: RouterContext,
): string | undefined {
  const named = (given.take(`${prefix}service`) ?? '').toLowerCase().replace(/@docker$/, '')
  const service = named || (serviceNames.length > 1 ? undefined : serviceNames[0])
  if (service === undefined)
    report(`${prefix}service`, 'is required, because the container has several services')
  else if (!serviceNames.includes(service))
    report(`${prefix}service`, `${service} is not a service of this container`)
  return service
}

function isHttpOrHttpsEntryPoint(name: string): boolean {
  return HTTP_ENTRY_POINT.test(name) || HTTPS_ENTRY_POINT.test(name)
}

/**
 * Returns the reason for refusing a router, or undefined if it is acceptable. A router is refused if it
 * has an unsupported entry point, middleware or TLS option that could block or change requests in
 * Traefik.
 */
function findRouterRefusal(
  prefix: string,
  entryPoints: readonly string[],
  middlewares: readonly { readonly name: string; readonly type: string }[],
  tlsOptions = 'default',
): LabelProblem | undefined {
  const entryPoint = entryPoints.some(isHttpOrHttpsEntryPoint) ? undefined : entryPoints[0]
  const middleware = middlewares.find(({ type }) => !HARMLESS_MIDDLEWARE.test(type))
  const refuse = (key: string, value: string, reason: string) => {
    return {
      label: prefix + key,
      problem: `${value} is not supported${reason}. This router gets no requests`,
      isRefusal: true,
    }
  }
  if (entryPoint !== undefined)
    return refuse(
      'entrypoints',
      entryPoint,
      ': this entry point might be restricted to certain clients. If the site is for everyone, use web or websecure',
    )
  // An empty type means that this container's labels don't define the middleware. Muster doesn't look
  // for the definition on other containers, because it is usually on Traefik's own container. If Muster
  // relied on it, removing Traefik would break the site.
  if (middleware?.type === '')
    return refuse(
      'middlewares',
      middleware.name,
      ": this container's labels do not define it, so ignoring it could leave the site unprotected. If the middleware does not protect the site, remove it from this label",
    )
  if (middleware !== undefined)
    return refuse(
      'middlewares',
      middleware.name,
      PATH_MIDDLEWARE.test(middleware.type)
        ? ': it changes the path'
        : ', and ignoring it could leave the site unprotected',
    )
  if (tlsOptions === 'default') return undefined
  return refuse('tls.options', tlsOptions, ', and it might require client certificates')
}

/** Maps the names of the container's middlewares to their types, such as `basicauth`. */
function collectMiddlewareTypes(given: LabelReader): Map<string, string> {
  const types = new Map<string, string>()
  for (const label of given.listUnreadLabels(MIDDLEWARES)) {
    const [name = '', type = ''] = label.slice(MIDDLEWARES.length).split('.')
    // If the labels give a middleware two types, such as `headers` and `basicauth`, keep the type that
    // isn't safe to ignore (`basicauth`).
    if (HARMLESS_MIDDLEWARE.test(types.get(name) ?? 'headers')) types.set(name, type)
  }
  return types
}

import {
  type ContainerFacts,
  exposedPort,
  Given,
  type LabeledRoute,
  type LabeledServer,
  type LabelProblem,
  listOf,
  NOTHING,
  poolNameFor,
  type Reading,
  toNumber,
  whyPortIsNeeded,
} from './reading.ts'
import { routeKey } from '../routes/route-group.ts'
import { readRule, RuleError } from './traefik-rule.ts'

const ROUTERS = 'traefik.http.routers.'
const SERVICES = 'traefik.http.services.'
const MIDDLEWARES = 'traefik.http.middlewares.'
/** The usual names. Other entry points can be for some clients only. */
const ENTRY_POINTS = new Set(['web', 'websecure', 'http', 'https'])
/** Without these, the same clients get the same pages. All others could protect the site, or change the path. */
const HARMLESS =
  /^(?:buffering|circuitbreaker|compress|contenttype|errors|headers|ratelimit|redirectscheme|retry)$/

/** A router or service cannot be used as its labels want it. */
class LabelError extends Error {
  readonly label: string
  constructor(label: string, problem: string) {
    super(problem)
    this.label = label
  }
}

interface Router {
  /** Their `pool` is the name of Traefik's service. */
  readonly routes: readonly LabeledRoute[]
  readonly isForHttps: boolean
  /** The routes must not be used, because requests could arrive that Traefik would stop. */
  readonly refusal?: LabelProblem | undefined
}

/** Reads the labels of Traefik 2 and 3 for HTTP. */
export function readTraefik(container: ContainerFacts): Reading {
  const given = new Given(container.labels, 'traefik.')
  if (given.take('traefik.enable')?.toLowerCase() === 'false') return NOTHING
  given.take('traefik.docker.network') // an agent on the host reaches the containers of all networks
  const middlewares = middlewareTypes(given)
  const problems: LabelProblem[] = []
  const report = (label: string, problem: string) => void problems.push({ label, problem })
  const attempt = <T>(read: () => T): T[] => {
    try {
      return [read()]
    } catch (failure) {
      if (!(failure instanceof LabelError)) throw failure
      report(failure.label, failure.message)
      return []
    }
  }
  const automatic = automaticName(container)
  const isTcpOnly = given.rest('traefik.tcp.').length > 0 && given.rest('traefik.http.').length === 0
  const defaults = isTcpOnly ? [] : [automatic]
  const named = (names: string[]) => (names.length === 0 ? defaults : names)
  const serviceNames = named(given.namesAfter(SERVICES))
  const routerNames = named(given.namesAfter(ROUTERS))
  const servers = serviceNames.flatMap(name => attempt(() => readService(name, given, container)))
  const context = { automatic, serviceNames, middlewares, report }
  const routers = routerNames.flatMap(name => attempt(() => readRouter(name, given, context)))
  problems.push(...routers.flatMap(({ refusal }) => refusal ?? []))
  for (const label of given.rest()) report(label, effectOf(label))
  return { ...routeGroupsOf(servers, routers), problems }
}

/** Makes a pool for each service that has routes. All other routes get no pool. */
function routeGroupsOf(services: readonly LabeledServer[], routers: readonly Router[]) {
  const allowed = allowedRoutes(routers)
  const sites = services.flatMap(service => {
    const routes = allowed.filter(({ pool }) => pool === service.pool)
    const pool = poolNameFor(routes, service.pool)
    return routes.length === 0 ? [] : { server: { ...service, pool }, routes, pool }
  })
  const served = sites.flatMap(({ routes, pool }) => routes.map(route => ({ ...route, pool })))
  const unserved = routers
    .flatMap(({ routes }) => routes)
    .filter(route => !served.some(other => routeKey(other) === routeKey(route)))
    .map(({ host, path }) => ({ host, path }))
  return { servers: sites.map(({ server }) => server), routes: [...served, ...unserved] }
}

/**
 * Without a refused route for `/admin`, these requests would arrive by a route for the whole site. So a container with
 * a refused route has no routes at all, unless Traefik gives the same requests to another router without protection.
 * A router for HTTP is no such proof: often, all its requests are redirected to HTTPS.
 */
function allowedRoutes(routers: readonly Router[]): LabeledRoute[] {
  const allowed = routers.filter(({ refusal }) => refusal === undefined)
  const open = allowed.filter(({ isForHttps }) => isForHttps).flatMap(({ routes }) => routes)
  const isOpen = (route: LabeledRoute) => open.some(other => routeKey(other) === routeKey(route))
  const refused = routers.filter(({ refusal }) => refusal !== undefined)
  const areHarmless = refused.every(({ routes }) => routes.length > 0 && routes.every(isOpen))
  if (!areHarmless) return []
  // Muster has the same routes for HTTP and HTTPS. If two routers ask for them, that for HTTPS counts.
  const all = [...open, ...allowed.flatMap(({ routes }) => routes)]
  return all.filter((route, at) => all.findIndex(other => routeKey(other) === routeKey(route)) === at)
}

function effectOf(label: string): string {
  if (label.includes('.tls'))
    return 'has no effect: certificates are a setting of the balancer (frontends.NAME.tls)'
  if (label.endsWith('.priority'))
    return 'has no effect: the most exact host name comes first, then the longest path'
  if (/^traefik\.(?:tcp|udp)\./.test(label))
    return 'is not supported; TCP needs a frontend in muster.yaml'
  if (label.startsWith('traefik.frontend.'))
    return 'is a label of Traefik 1; write traefik.http.routers.NAME.rule'
  return 'has no effect'
}

/** Compose files with several copies of a service have one pool for all of them. */
function automaticName({ name, labels }: ContainerFacts): string {
  const [service, project] = ['service', 'project'].map(key => labels[`com.docker.compose.${key}`])
  const whole = service && project ? `${service}-${project}` : name
  return whole.toLowerCase().replace(/[^a-z0-9]+/g, '-')
}

function readService(name: string, given: Given, container: ContainerFacts): LabeledServer {
  const prefix = `${SERVICES}${name}.loadbalancer.`
  const number = (key: string, min: number, max: number) => {
    const text = given.take(prefix + key)
    const value = text === undefined ? undefined : toNumber(text, min, max)
    if (text !== undefined && value === undefined)
      throw new LabelError(prefix + key, `takes ${min} to ${max}`)
    return value
  }
  const port = number('server.port', 1, 65535) ?? exposedPort(container)
  if (port === undefined) throw new LabelError(`${prefix}server.port`, whyPortIsNeeded(container))
  const scheme = given.take(`${prefix}server.scheme`) ?? 'http'
  if (scheme !== 'http' && scheme !== 'https')
    throw new LabelError(`${prefix}server.scheme`, `takes http or https, not ${scheme}`)
  if (given.take(`${prefix}passhostheader`) === 'false')
    throw new LabelError(
      `${prefix}passhostheader`,
      'is not supported: the application always gets the host name of the request',
    )
  const sticky = stickyOf(`${prefix}sticky`, given)
  const check = checkOf(`${prefix}healthcheck.`, given, number)
  return {
    pool: name,
    port,
    weight: number('server.weight', 0, 256),
    settings: {
      ...(scheme === 'https' && { server_tls: { verify: 'required' } }),
      ...(sticky && { sticky }),
      ...(check && { check }),
    },
  }
}

function stickyOf(prefix: string, given: Given): object | string | undefined {
  const switches = [given.take(prefix), given.take(`${prefix}.cookie`)]
  const cookie = given.take(`${prefix}.cookie.name`)
  // HAProxy's cookie always has the attribute HttpOnly.
  if (given.rest(`${prefix}.cookie.httponly`).length > 0)
    switches.push(given.take(`${prefix}.cookie.httponly`))
  if (cookie !== undefined) return { cookie }
  return switches.includes('true') ? 'cookie' : undefined
}

function checkOf(
  prefix: string,
  given: Given,
  number: (key: string, min: number, max: number) => number | undefined,
): object | undefined {
  const http = given.take(`${prefix}path`)
  if (http === undefined) return undefined
  const host = given.take(`${prefix}hostname`)
  const [interval, timeout = '5s'] = ['interval', 'timeout'].map(key => {
    const text = given.take(prefix + key)
    return /^\d+$/.test(text ?? '') ? `${text}s` : text
  })
  const port = number('healthcheck.port', 1, 65535)
  const expect = number('healthcheck.status', 100, 599)
  const check = { http, timeout, ...(interval && { interval }) }
  return { ...check, ...(host && { host }), ...(port && { port }), ...(expect && { expect }) }
}

interface RouterContext {
  readonly automatic: string
  readonly serviceNames: readonly string[]
  readonly middlewares: ReadonlyMap<string, string>
  readonly report: (label: string, problem: string) => void
}

function readRouter(name: string, given: Given, context: RouterContext): Router {
  const prefix = `${ROUTERS}${name}.`
  const list = (key: string) => listOf(given.take(prefix + key) ?? '')
  const entryPoints = list('entrypoints')
  const middlewares = list('middlewares').map(middleware => {
    return { name: middleware, type: context.middlewares.get(middleware.replace(/@docker$/, '')) ?? '' }
  })
  const isForHttps =
    entryPoints.length === 0 || entryPoints.some(entryPoint => /^(?:websecure|https)$/.test(entryPoint))
  const refusal = refusalOf(prefix, entryPoints, middlewares, given.take(`${prefix}tls.options`))
  try {
    const routes = readRoutes(prefix, given, context)
    const onlyRedirects = !isForHttps && middlewares.some(({ type }) => type === 'redirectscheme')
    const unserved = routes.map(({ host, path }) => ({ host, path }))
    return { routes: onlyRedirects ? unserved : routes, isForHttps, refusal }
  } catch (failure) {
    if (!(failure instanceof LabelError) || refusal === undefined) throw failure
    return { routes: [], isForHttps, refusal }
  }
}

/** @throws LabelError */
function readRoutes(
  prefix: string,
  given: Given,
  { automatic, serviceNames, report }: RouterContext,
): LabeledRoute[] {
  const rule = given.take(`${prefix}rule`) ?? `Host(\`${automatic}\`)`
  const service = (given.take(`${prefix}service`) ?? '').toLowerCase().replace(/@docker$/, '')
  given.take(`${prefix}rulesyntax`) // both are understood
  const pool = service || (serviceNames.length > 1 ? undefined : serviceNames[0])
  if (pool === undefined)
    report(`${prefix}service`, 'is needed, because the container has several services')
  else if (!serviceNames.includes(pool))
    report(`${prefix}service`, `${pool} is no service of this container`)
  try {
    return readRule(rule).map(({ host, path }) => {
      if (host === undefined) throw new RuleError('needs a host name, such as Host(`example.org`)')
      return { host, path, pool }
    })
  } catch (failure) {
    if (!(failure instanceof RuleError)) throw failure
    throw new LabelError(`${prefix}rule`, `${failure.message}. This router gets no requests`)
  }
}

/** Returns why requests could arrive that Traefik would stop. */
function refusalOf(
  prefix: string,
  entryPoints: readonly string[],
  middlewares: readonly { readonly name: string; readonly type: string }[],
  tlsOptions = 'default',
): LabelProblem | undefined {
  const entryPoint = entryPoints.find(candidate => !ENTRY_POINTS.has(candidate))
  const middleware = middlewares.find(({ type }) => !HARMLESS.test(type))?.name
  const refuse = (key: string, value: string, reason: string) => {
    return {
      label: prefix + key,
      problem: `${value} is not supported${reason}. This router gets no requests`,
    }
  }
  if (entryPoint !== undefined) return refuse('entrypoints', entryPoint, ', only web and websecure')
  if (middleware !== undefined) return refuse('middlewares', middleware, ', and could protect the site')
  if (tlsOptions === 'default') return undefined
  return refuse('tls.options', tlsOptions, ', and could ask clients for a certificate')
}

/** Maps the names of the container's middlewares to their types, such as `basicauth`. */
function middlewareTypes(given: Given): Map<string, string> {
  const types = new Map<string, string>()
  for (const label of given.rest(MIDDLEWARES)) {
    const [name = '', type = ''] = label.slice(MIDDLEWARES.length).split('.')
    types.set(name, type)
  }
  return types
}

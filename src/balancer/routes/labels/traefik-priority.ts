/**
 * Chooses between the Traefik routers on one host by priority, as Traefik does (docs/decisions/0045).
 * This file does no I/O.
 */
import {
  coversHost,
  coversPath,
  EXCEPTIONS_MAX,
  routeKey,
  routeKeyWithExceptions,
} from '../route-group.ts'
import { sanitizeLabelText } from './read-container.ts'
import type { LabeledRoute, LabelProblem, RankedRoute, ParsedLabels } from './parsed-labels.ts'

/**
 * Routers with a higher priority can take paths away from a route, which splits the rest of the route
 * into several parts. This is the maximum number of parts. Any further parts get no requests.
 */
const PARTS_MAX = 20

interface Rival extends RankedRoute {
  readonly container: string
}

interface Container {
  readonly name: string
  readonly reading: ParsedLabels
  /** Why the container is not running. Undefined while it runs. */
  readonly notRunningReason?: object | undefined
}

/**
 * Narrows the routes of a host's containers, so that each request goes where Traefik would send it.
 * Traefik chooses by priority, whereas the load balancer chooses the most specific domain, and then the
 * longest path. For example, if the Traefik router for `/` has a higher priority than the router for
 * `/api`, the route `/api` gets no requests. The container's `reading.problems` then says why.
 */
export function applyTraefikPriorities<T extends Container>(containers: readonly T[]): T[] {
  const all = containers.flatMap(({ name, reading, notRunningReason }) =>
    // Leave out the routers of a stopped container, so that they don't take requests from other
    // routers. Always keep a router that Muster refused (it has no `pool`), so that no other router
    // gets the requests for its paths.
    (reading.ranked ?? [])
      .filter(({ pool }) => notRunningReason === undefined || pool === undefined)
      .map((route): Rival => ({ ...route, container: name })),
  )
  const byHost = Map.groupBy(all, ({ host }) => (host.startsWith('*') ? '*' : host))
  const rivalsFor = (name: string) =>
    [...new Set([name, '*'])]
      .flatMap(key => byHost.get(key) ?? [])
      .filter(({ host }) => coversHost(host, name))
      .sort((a, b) => b.priority - a.priority)
  return containers.map(container => ({
    ...container,
    reading: narrowRoutes(container, rivalsFor),
  }))
}

function narrowRoutes(
  { reading, notRunningReason }: Container,
  rivalsFor: (host: string) => Rival[],
): ParsedLabels {
  const problems: LabelProblem[] = []
  const routes = reading.routes.flatMap(route => {
    const own = findRouter(route, reading)
    if (own === undefined) return route
    const isSuccessor = (rival: Rival) =>
      rival.pool !== undefined &&
      rival.pool !== own.pool &&
      routeKeyWithExceptions(rival) === routeKeyWithExceptions(route)
    const successor = notRunningReason && rivalsFor(route.host).find(isSuccessor)
    if (successor !== undefined) {
      const problem = `the container is not running, so container ${successor.container} gets its requests`
      problems.push({
        label: sanitizeLabelText(`traefik.http.routers.${own.router}.rule`),
        problem: sanitizeLabelText(problem),
      })
      return []
    }
    const rivals = rivalsFor(route.host).filter(rival => outranks(rival, own))
    const parts = [route]
    const kept: LabeledRoute[] = []
    // A rival is a router with a higher priority. If a part of the route overlaps with a rival, replace
    // the part with the pieces that don't overlap. The loop appends those pieces to `parts` and checks
    // them too, because they may overlap with another rival.
    for (const part of parts) {
      const rival = rivals.find(candidate => canShadow(part, candidate))
      if (rival === undefined) kept.push(part)
      else problems.push(buildPriorityProblem(own, rival))
      if (rival !== undefined && parts.length < PARTS_MAX) parts.push(...subtractRoute(part, rival))
    }
    return kept
  })
  if (problems.length === 0) return reading
  const servers = reading.servers.filter(({ pool }) => routes.some(route => route.pool === pool))
  return { ...reading, servers, routes, problems: [...reading.problems, ...problems] }
}

/**
 * Finds the Traefik router from which a route comes, or returns undefined if the route has no pool. If
 * several routers match, the HTTPS router is preferred.
 */
function findRouter(route: LabeledRoute, { ranked = [] }: ParsedLabels): RankedRoute | undefined {
  if (route.pool === undefined) return undefined
  const same = ranked.filter(
    other =>
      other.pool === route.pool && routeKeyWithExceptions(other) === routeKeyWithExceptions(route),
  )
  return same.find(({ isForHttps }) => isForHttps) ?? same[0]
}

function outranks(rival: RankedRoute, own: RankedRoute): boolean {
  const sharesEntryPoint =
    rival.entryPoints.length === 0 ||
    own.entryPoints.length === 0 ||
    rival.entryPoints.some(name => own.entryPoints.includes(name))
  const competes = sharesEntryPoint && (rival.isForHttps || !own.isForHttps)
  return competes && rival.priority > own.priority && rival.pool !== own.pool
}

/**
 * Returns true if `route` could capture requests that also match `rival`, a route with a higher Traefik
 * priority.
 */
function canShadow(route: LabeledRoute, rival: LabeledRoute): boolean {
  const path = route.path ?? ''
  const other = rival.path ?? ''
  if (coversPath(other, path)) return !excludesPath(rival, path)
  return route.host !== rival.host && coversPath(path, other) && !excludesPath(route, other)
}

/** Returns the parts of `route` that don't overlap with `rival`. */
function subtractRoute(route: LabeledRoute, rival: LabeledRoute): LabeledRoute[] {
  const path = route.path ?? ''
  const other = rival.path ?? ''
  const except = [...(route.except ?? []), other]
  const outside =
    coversPath(other, path) || except.length > EXCEPTIONS_MAX ? [] : [{ ...route, except }]
  const inside = (rival.except ?? []).filter(
    left => coversPath(path, left) && !excludesPath(route, left),
  )
  return [...outside, ...inside.map(left => ({ ...route, path: left }))]
}

function excludesPath({ except = [] }: LabeledRoute, path: string): boolean {
  return except.some(left => coversPath(left, path))
}

function buildPriorityProblem(own: RankedRoute, rival: Rival): LabelProblem {
  const problem =
    `router ${rival.router} of container ${rival.container} takes precedence for ${routeKey(rival)}, as in Traefik: ` +
    `its priority is ${rival.priority}, and this router's is ${own.priority}. To change that, give this router a higher priority`
  const label = `traefik.http.routers.${own.router}.priority`
  return { label: sanitizeLabelText(label), problem: sanitizeLabelText(problem), isRefusal: true }
}

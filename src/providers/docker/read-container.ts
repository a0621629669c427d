import { balancer } from '../../haproxy/config/schema.ts'
import { readMusterLabels } from './muster-labels.ts'
import { readNginxProxy } from './nginx-proxy.ts'
import { type ContainerFacts, type LabelProblem, NOTHING, type Reading } from './reading.ts'
import { readTraefik } from './traefik.ts'

const PROBLEM_CHARS_MAX = 300
const ROUTES_MAX = 100
const FROM_IMAGE =
  'has no effect, because the image has it. Labels and variables count only if they are set for the container'
/** Labels and variables that ask for requests, or say where they go. */
const ASKS = /^(?:muster\.|traefik\.|VIRTUAL_(?:HOST|PORT|PATH|PROTO))/i
/** Labels of Traefik that keep requests away. Without them, a protected site would be open. */
const PROTECTS = /\.(?:middlewares|entrypoints|tls\.options)=|^traefik\.enable=false$/i

/**
 * Reads what a container's labels or variables want. Only the first kind that it has counts: labels of Muster, labels
 * of Traefik, variables of nginx-proxy. Labels are written by others, so the result has only valid hosts, paths and
 * settings. The author of an image is not asked which requests it gets.
 */
export function readContainer(container: ContainerFacts): Reading {
  const { labels, env, image } = container
  const inherited = [...sameAsks(labels, image?.labels), ...sameAsks(env, image?.env)]
  const ignored = inherited.filter(name => !PROTECTS.test(`${name}=${labels[name]}`))
  const without = (all: ContainerFacts['labels'], names: readonly string[]) =>
    Object.fromEntries(Object.entries(all).filter(([name]) => !names.includes(name)))
  const names = Object.keys(without(labels, inherited)).map(name => name.toLowerCase())
  const has = (prefix: string) => names.some(name => name.startsWith(prefix))
  if (has('muster.agent')) return NOTHING // a service of an agent
  const own = { ...container, labels: without(labels, ignored), env: without(env, ignored) }
  const problems = ignored.map(label => ({ label, problem: FROM_IMAGE }))
  if (has('muster.')) return valid(readMusterLabels(own), 'muster.host', problems)
  if (has('traefik.')) return valid(readTraefik(own), 'traefik.http', problems)
  const hasHost = own.env['VIRTUAL_HOST'] || own.env['VIRTUAL_HOST_MULTIPORTS']
  return valid(hasHost ? readNginxProxy(own) : NOTHING, 'VIRTUAL_HOST', problems)
}

/** The engine does not tell where a label comes from. So each one that the image has, too, is the image's. */
function sameAsks(own: ContainerFacts['labels'], ofImage: ContainerFacts['labels'] = {}): string[] {
  return Object.keys(own).filter(name => ASKS.test(name) && own[name] === ofImage[name])
}

/** Leaves out what the schema of `muster.yaml` refuses. @param label is named in the problems */
function valid(reading: Reading, label: string, earlier: readonly LabelProblem[]): Reading {
  const problems = [...earlier, ...reading.problems]
  const accepts = (pool: string, settings: object, route: object) => {
    const frontends = { labels: { bind: ':80', pool, routes: [{ ...route, pool }] } }
    const { error } = balancer.safeParse({ frontends, pools: { [pool]: settings } })
    for (const { message } of error?.issues.slice(0, 1) ?? [])
      problems.push({ label, problem: message })
    return error === undefined
  }
  if (reading.routes.length > ROUTES_MAX)
    problems.push({ label, problem: `only the first ${ROUTES_MAX} routes count` })
  const routes = reading.routes
    .slice(0, ROUTES_MAX)
    .filter(({ host, path }) => accepts('web', {}, { host, ...(path && { path }) }))
  const isUsed = (pool: string) =>
    reading.routes.length === 0 || routes.some(route => route.pool === pool)
  const servers = reading.servers.filter(
    ({ pool, settings }) => isUsed(pool) && accepts(pool, settings, { host: 'example.org' }),
  )
  return {
    servers,
    routes: routes.map(({ pool, ...route }) =>
      servers.some(server => server.pool === pool) ? { ...route, pool } : route,
    ),
    problems: problems.map(({ label, problem }) => ({
      label: printable(label),
      problem: printable(problem),
    })),
  }
}

/** Labels can have line ends and control characters, which must not get into a log or a terminal. */
function printable(text: string): string {
  return text.replace(/[\p{Cc}\p{Cf}\u2028\u2029]+/gu, ' ').slice(0, PROBLEM_CHARS_MAX)
}

import { createHash } from 'node:crypto'
import { isPoolName } from '../../../cluster/tags/tags.ts'
import { LABEL_POOL_PREFIX, type Route, routeKeyWithExceptions } from '../route-group.ts'

/**
 * The facts about a container that the label parsers need. They stay the same until the container is
 * removed.
 */
export interface ContainerFacts {
  readonly name: string
  readonly labels: Readonly<Record<string, string>>
  readonly env: Readonly<Record<string, string>>
  /** The container's exposed TCP ports, from its image or from `--expose`, in ascending order. */
  readonly ports: readonly number[]
  /**
   * True if the container uses the host's network. Its port is then never guessed, because a guessed
   * port could belong to any program on the host, even to the load balancer.
   */
  readonly isOnHostNetwork?: boolean
  /**
   * The value of `docker.exposed_by_default`. If true, Traefik's labels apply even without
   * `traefik.enable`.
   */
  readonly isExposedByDefault?: boolean
  /** The labels and environment variables of the container's image. */
  readonly image?: Pick<ContainerFacts, 'labels' | 'env'> | undefined
}

/** A container port that serves the requests of a pool. */
export interface LabeledServer {
  readonly pool: string
  /** The port in the container. */
  readonly port: number
  /** The load balancing weight, from 0 to 256. Defaults to 1. */
  readonly weight?: number | undefined
  /** The pool's settings, in the same form as in the agent's configuration. */
  readonly settings: object
}

/** A route that a container's labels ask for. */
export interface LabeledRoute extends Route {
  /**
   * The pool that gets the requests. If it is undefined, the route is blocked: this container cannot
   * serve it, and no other site may get its requests.
   */
  readonly pool?: string | undefined
}

/**
 * A route together with the facts that Traefik uses to choose between routers. `pool` is undefined if
 * the router is refused.
 */
export interface RankedRoute extends LabeledRoute {
  readonly router: string
  readonly priority: number
  /** The router's entry points in Traefik. An empty list means all entry points. */
  readonly entryPoints: readonly string[]
  readonly isForHttps: boolean
}

/** A label or environment variable that has no effect, or not the intended effect. */
export interface LabelProblem {
  readonly label: string
  readonly problem: string
  /** True if the container gets fewer requests, or none, because of this label. */
  readonly isRefusal?: boolean | undefined
}

/** The result of parsing one container's labels and environment variables. */
export interface ParsedLabels {
  readonly servers: readonly LabeledServer[]
  readonly routes: readonly LabeledRoute[]
  readonly problems: readonly LabelProblem[]
  /** True if a label turns routing off for the container, such as `traefik.enable=false`. */
  readonly isOff?: boolean
  /** The routes of all Traefik routers, including refused routers, in descending order of priority. */
  readonly ranked?: readonly RankedRoute[] | undefined
}

export const EMPTY_PARSED_LABELS: ParsedLabels = { servers: [], routes: [], problems: [] }

const LABELS_CHARS_MAX = 400

/**
 * Patterns of unsupported labels that are safe to ignore, each with its message for the user. Ignoring
 * them does not change which clients get which pages.
 */
export type HarmlessLabels = readonly (readonly [label: RegExp, problem: string])[]

export const CERTIFICATE_LABEL_MESSAGE =
  'has no effect: certificates and redirects are configured on the load balancer (frontends.NAME.tls)'

/**
 * Adds a problem for each label in `unreadLabels`, which lists the labels that the parser didn't
 * understand. If any of those labels is not in `harmless`, the container gets no requests, because the
 * label might be there to protect the site.
 */
export function reportUnknownLabels(
  reading: ParsedLabels,
  unreadLabels: readonly string[],
  harmless: HarmlessLabels,
): ParsedLabels {
  const named = unreadLabels.map((label): LabelProblem => {
    const [, problem] = harmless.find(([pattern]) => pattern.test(label)) ?? []
    return problem === undefined
      ? {
          label,
          problem: 'is not supported, and ignoring it could leave the site unprotected',
          isRefusal: true,
        }
      : { label, problem }
  })
  const problems = [...reading.problems, ...named]
  return named.some(({ isRefusal }) => isRefusal)
    ? refuseContainer(reading.routes, problems)
    : { ...reading, problems }
}

/**
 * Returns the `ParsedLabels` of a container that must not get any requests. Its `routes` are kept
 * without a pool, which blocks them, so that requests for these routes don't go to another site.
 */
export function refuseContainer(
  routes: readonly Route[],
  problems: readonly LabelProblem[],
): ParsedLabels {
  return { servers: [], routes: routes.map(({ host, path }) => ({ host, path })), problems }
}

/**
 * Returns one message for each distinct problem, in the form `label, label: problem`. A long list of
 * labels is shortened, so that the message still fits into a note.
 */
export function formatLabelProblems(problems: readonly LabelProblem[]): string[] {
  const texts = [...new Set(problems.map(({ problem }) => problem))]
  const labelsWith = (text: string) =>
    problems.filter(({ problem }) => problem === text).map(({ label }) => label)
  return texts.map(text => {
    const labels = [...new Set(labelsWith(text))]
    let chars = 0
    const shown = labels.filter(label => (chars += label.length + 2) <= LABELS_CHARS_MAX)
    const more = labels.length - shown.length
    return `${shown.join(', ')}${more > 0 ? ` and ${more} more` : ''}: ${text}`
  })
}

/** Returns the host part of an address or URL, such as `a.org` for `https://a.org:9000/api`. */
export function extractHost(address: string): string {
  return address.replace(/^\w+:\/\//, '').replace(/[:/].*/s, '')
}

/**
 * A container's labels or environment variables, which a parser consumes one by one with `take`.
 * Whatever remains at the end is unknown to the parser.
 */
export class LabelReader {
  readonly #rest = new Map<string, string>()

  /** @param prefix only labels with this prefix are kept. Names are case-insensitive. */
  constructor(all: Readonly<Record<string, string>>, prefix: string) {
    for (const [given, value] of Object.entries(all)) {
      const name = given.toLowerCase()
      if (!name.startsWith(prefix)) continue
      // If two labels differ only in case, store the second under a name that no parser consumes, so
      // that it is reported as a problem.
      this.#rest.set(this.#rest.has(name) ? `${given} (a second time)` : name, value.trim())
    }
  }

  take(name: string): string | undefined {
    const value = this.#rest.get(name)
    this.#rest.delete(name)
    return value
  }

  /**
   * Consumes a label only if its value is understood. Otherwise, the label stays unread, so that it is
   * later reported as unknown.
   */
  takeIf(name: string, isUnderstood: (value: string) => boolean): string | undefined {
    const value = this.#rest.get(name)
    return value !== undefined && isUnderstood(value) ? this.take(name) : undefined
  }

  listUnreadLabels(prefix = ''): string[] {
    return [...this.#rest.keys()].filter(name => name.startsWith(prefix)).sort()
  }

  /**
   * Returns the distinct name parts that follow `prefix`. For the prefix `traefik.http.routers.` and the
   * label `traefik.http.routers.shop.rule`, that is `shop`.
   */
  listNamesAfterPrefix(prefix: string): string[] {
    const names = this.listUnreadLabels(prefix).map(
      label => label.slice(prefix.length).split('.', 1)[0] ?? '',
    )
    return [...new Set(names)]
  }
}

/**
 * Parses a decimal integer between `min` and `max`, inclusive. Returns undefined for any other string.
 */
export function parseIntegerInRange(text: string, min: number, max: number): number | undefined {
  const number = /^\d{1,9}$/.test(text) ? Number(text) : -1
  return number >= min && number <= max ? number : undefined
}

/**
 * Derives a pool's name from its routes, such as `site_shop_example_org` or `site_shop__1f0c33a7`, so
 * that containers only share a pool if they ask for the same routes. The name is short, because it must
 * fit into a member's tags.
 * @param service the name of the service in Traefik's labels
 */
export function derivePoolName(routes: readonly LabeledRoute[], service?: string): string {
  const keys = [...new Set(routes.map(routeKeyWithExceptions))].sort()
  const [first = ''] = keys
  const readable = LABEL_POOL_PREFIX + first.replaceAll('.', '_')
  const isPlain = service === undefined && keys.length === 1 && !first.includes('_')
  if (isPlain && isPoolName(readable)) return readable
  const word = /[a-z0-9][a-z0-9-]{0,19}/.exec(service ?? first)?.[0] ?? ''
  const hash = createHash('sha256')
    .update(JSON.stringify([service, keys]))
    .digest('hex')
  // The double underscore keeps this name distinct from every `readable` name. Those only have
  // underscores in place of a domain's dots, and no domain contains two dots in a row.
  return `${LABEL_POOL_PREFIX}${word}__${hash.slice(0, 8)}`
}

/** Returns the default port for a container whose labels name no port: its lowest exposed port. */
export function findDefaultPort({ ports, isOnHostNetwork }: ContainerFacts): number | undefined {
  return isOnHostNetwork ? undefined : ports[0]
}

/**
 * Returns the message for a missing port label, with the reason why `findDefaultPort` found no port.
 */
export function explainMissingPort({ isOnHostNetwork }: ContainerFacts): string {
  const reason = isOnHostNetwork ? "the container uses the host's network" : 'the image exposes no port'
  return `is required, because ${reason}`
}

/** Splits a string at commas and whitespace, and converts the items to lower case. */
export function splitList(text: string): string[] {
  return text
    .toLowerCase()
    .split(/[\s,]+/)
    .filter(Boolean)
}

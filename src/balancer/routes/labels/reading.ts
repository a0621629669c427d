import { createHash } from 'node:crypto'
import { isPoolName } from '../../../cluster/tags/tags.ts'
import { LABEL_POOL_PREFIX, type Route, ruleKey } from '../route-group.ts'

/** The input for readers of labels and variables. It stays the same until the container is removed. */
export interface ContainerFacts {
  readonly name: string
  readonly labels: Readonly<Record<string, string>>
  readonly env: Readonly<Record<string, string>>
  /** The TCP ports that its image or `--expose` names, the lowest first. */
  readonly ports: readonly number[]
  /** True on the host's network. There a guessed port can be that of any program, also the balancer's. */
  readonly isOnHostNetwork?: boolean
  /** The setting `docker.exposed_by_default`: labels of Traefik count without `traefik.enable`. */
  readonly isExposedByDefault?: boolean
  /** The labels and variables that the container has inherited from its image. */
  readonly image?: Pick<ContainerFacts, 'labels' | 'env'> | undefined
}

/** A port of the container that takes the requests of a pool. */
export interface LabeledServer {
  readonly pool: string
  /** The port in the container. */
  readonly port: number
  /** 0 to 256. Undefined means 1. */
  readonly weight?: number | undefined
  /** Settings of the pool, written as in `muster.yaml`. */
  readonly settings: object
}

/** Requests that a container asks for. */
export interface LabeledRoute extends Route {
  /** Undefined: the container cannot take these requests, and no other site may get them. */
  readonly pool?: string | undefined
}

/** A route with the facts by which Traefik chooses between routers. `pool` is undefined if the router is refused. */
export interface RankedRoute extends LabeledRoute {
  readonly router: string
  readonly priority: number
  /** Empty: all of them. */
  readonly entryPoints: readonly string[]
  readonly isForHttps: boolean
}

/** A label or variable that has no effect, or not the wanted one. */
export interface LabelProblem {
  readonly label: string
  readonly problem: string
  /** True if the container gets fewer requests because of it, or none. */
  readonly isRefusal?: boolean | undefined
}

/** All that the labels and variables of one container say. */
export interface ParsedLabels {
  readonly servers: readonly LabeledServer[]
  readonly routes: readonly LabeledRoute[]
  readonly problems: readonly LabelProblem[]
  /** True if a label says that the container wants no requests. */
  readonly isOff?: boolean
  /** The routes of Traefik's routers, also of refused ones. The highest priority is first. */
  readonly ranked?: readonly RankedRoute[] | undefined
}

export const NOTHING: ParsedLabels = { servers: [], routes: [], problems: [] }

const LABELS_CHARS_MAX = 400

/** Labels without which the same clients get the same pages, each with the words for the user. */
export type Harmless = readonly (readonly [label: RegExp, problem: string])[]

export const CERTIFICATES =
  'has no effect: certificates and redirects are settings of the balancer (frontends.NAME.tls)'

/**
 * Names the labels that a reader has not taken. One that is not known to be harmless could protect the site. Then
 * the container gets no requests.
 */
export function withRest(
  reading: ParsedLabels,
  rest: readonly string[],
  harmless: Harmless,
): ParsedLabels {
  const named = rest.map((label): LabelProblem => {
    const [, problem] = harmless.find(([pattern]) => pattern.test(label)) ?? []
    return problem === undefined
      ? { label, problem: 'is not supported, and could protect the site', isRefusal: true }
      : { label, problem }
  })
  const problems = [...reading.problems, ...named]
  return named.some(({ isRefusal }) => isRefusal)
    ? refused(reading.routes, problems)
    : { ...reading, problems }
}

/** Makes the reading of a container that gets no requests. No other site may get those for its `routes`. */
export function refused(routes: readonly Route[], problems: readonly LabelProblem[]): ParsedLabels {
  return { servers: [], routes: routes.map(({ host, path }) => ({ host, path })), problems }
}

/** Names the labels, those with the same problem together. A long list must not push its problem out of a note. */
export function problemTexts(problems: readonly LabelProblem[]): string[] {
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

/** Returns `a.org` for `https://a.org:9000/api`. */
export function hostOf(address: string): string {
  return address.replace(/^\w+:\/\//, '').replace(/[:/].*/s, '')
}

/** Labels or variables that are taken one by one. Those that remain are unknown. */
export class Given {
  readonly #rest = new Map<string, string>()

  /** @param prefix selects labels. Upper and lower case in names are the same */
  constructor(all: Readonly<Record<string, string>>, prefix: string) {
    for (const [given, value] of Object.entries(all)) {
      const name = given.toLowerCase()
      if (!name.startsWith(prefix)) continue
      // No reader takes the second one, so it is named.
      this.#rest.set(this.#rest.has(name) ? `${given} (a second time)` : name, value.trim())
    }
  }

  take(name: string): string | undefined {
    const value = this.#rest.get(name)
    this.#rest.delete(name)
    return value
  }

  /** Takes a label only if its value is understood. Another one remains, and so is named. */
  takeIf(name: string, isUnderstood: (value: string) => boolean): string | undefined {
    const value = this.#rest.get(name)
    return value !== undefined && isUnderstood(value) ? this.take(name) : undefined
  }

  rest(prefix = ''): string[] {
    return [...this.#rest.keys()].filter(name => name.startsWith(prefix)).sort()
  }

  /** Returns for example `shop` if there is a label `traefik.http.routers.shop.rule`. */
  namesAfter(prefix: string): string[] {
    const names = this.rest(prefix).map(label => label.slice(prefix.length).split('.', 1)[0] ?? '')
    return [...new Set(names)]
  }
}

/** Returns undefined if the text is not a whole number in this range. */
export function toNumber(text: string, min: number, max: number): number | undefined {
  const number = /^\d{1,9}$/.test(text) ? Number(text) : -1
  return number >= min && number <= max ? number : undefined
}

/**
 * Names the pool for these requests: `site_shop_example_org`, or `site_shop__1f0c33a7`. So containers
 * share a pool only if they ask for the same requests. The name is short, because a member's tags are.
 * @param service Traefik's name for the pool
 */
export function poolNameFor(routes: readonly LabeledRoute[], service?: string): string {
  const keys = [...new Set(routes.map(ruleKey))].sort()
  const [first = ''] = keys
  const readable = LABEL_POOL_PREFIX + first.replaceAll('.', '_')
  const isPlain = service === undefined && keys.length === 1 && !first.includes('_')
  if (isPlain && isPoolName(readable)) return readable
  const word = /[a-z0-9][a-z0-9-]{0,19}/.exec(service ?? first)?.[0] ?? ''
  const hash = createHash('sha256')
    .update(JSON.stringify([service, keys]))
    .digest('hex')
  return `${LABEL_POOL_PREFIX}${word}__${hash.slice(0, 8)}` // no host name has two dots in a row
}

/** Returns the port for a container that names none. */
export function exposedPort({ ports, isOnHostNetwork }: ContainerFacts): number | undefined {
  return isOnHostNetwork ? undefined : ports[0]
}

/** Says why `exposedPort` has none. */
export function whyPortIsNeeded({ isOnHostNetwork }: ContainerFacts): string {
  const reason = isOnHostNetwork ? "the container uses the host's network" : 'the image exposes no port'
  return `is needed, because ${reason}`
}

/** Splits a list with commas or spaces. Upper and lower case are the same. */
export function listOf(text: string): string[] {
  return text
    .toLowerCase()
    .split(/[\s,]+/)
    .filter(Boolean)
}

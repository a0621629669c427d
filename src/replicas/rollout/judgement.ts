import { type Clock, JobQueue, poll, splitDomain, sumOf, withTimeout } from '../../base/tools/index.ts'
import { shortNameOf } from '../../cluster/tags/tags.ts'
import type { Domain, LeaseReport } from '../applications/responses.ts'
import { ErrorRates, errorsText, urlOf } from './error-rates.ts'
import { aliveBalancers, type DeployHosts } from './hosts.ts'
import { LOOP_STATUS } from '../../balancer/probes/index.ts'
import type { Judged, PoolTraffic, Visit } from './responses.ts'
import { isError } from './visits.ts'

/** A host of the deploy, as the job knows it at the moment. */
export interface JudgedHost {
  readonly node: string
  /** How far the host has switched its servers. */
  readonly servers: 'not-begun' | 'begun' | 'done'
  readonly services: LeaseReport['services']
  readonly domains: readonly Domain[]
}

interface JudgementDeps {
  readonly hosts: Pick<DeployHosts, 'ask' | 'members'>
  readonly clock: Clock
  readonly signal: AbortSignal
  readonly fail: (message: string) => void
}

type Server = PoolTraffic['servers'][number] & {
  readonly balancer: string
  /** Undefined if the server may be either. */
  readonly version: 'old' | 'new' | undefined
}

/** A GET of Muster's own. */
interface Page extends Pick<Visit, 'host'> {
  readonly path: string
  readonly isHttps: boolean
}

/** The last statuses of a page. A status is undefined if no such server could be asked. */
interface Comparison {
  readonly status?: number | undefined
  readonly oldStatus?: number | undefined
}

const LOOK_TIMEOUT_MS = 5_000
/** The longest wait for a response of any balancer. */
const BALANCER_WAIT = { pauseMs: 500, timeoutMs: 15_000 }
const OWN_REQUEST_MS = 25_000
const OWN_REQUESTS_AT_ONCE_MAX = 8
/** The switch waits this long for the old servers' responses. The release may be the repair of a page that hangs. */
const OLD_RESPONSE_MS = 2_000
/** A page must differ this often in a row. One that fails at random in both versions does so once in 1,000 tries. */
const ROUNDS = 5
/** The limits for the failed requests of visitors that Muster repeats. */
const REPEATS_MAX = { ofVisitor: 2, ofDeploy: 30 }
/** A watch may end early after this many requests. */
const ENOUGH_REQUESTS = 100

/**
 * Judges a release by its responses (docs/internals/deploys.md). It is bad if the old servers answer a
 * request of Muster's own better than the new ones, or if `ErrorRates` says so of the visitors' requests.
 */
export class Judgement {
  readonly #hosts: readonly JudgedHost[]
  readonly #deps: JudgementDeps
  readonly #domains: readonly Domain[]
  /** The error rates of each pool with a changed service. */
  readonly #rates: ReadonlyMap<string, ErrorRates>
  readonly #looks = new JobQueue()
  readonly #ownRequests = new JobQueue(OWN_REQUESTS_AT_ONCE_MAX)
  /** How far the access log was read, for each balancer that has answered. */
  readonly #positions = new Map<string, number | undefined>()
  /** The servers that have run before their host's switch. See `keyOf`. */
  readonly #former = new Set<string>()
  #servers: readonly Server[] = []
  #areBalancersLost = false
  /** The status of each domain before the switch, by URL. On a single host, no old server is left to ask. */
  readonly #oldStatuses = new Map<string, Promise<number | undefined>>()
  readonly #statuses = new Map<string, number>()
  /** The visitor of each request that was repeated, by URL. */
  readonly #repeated = new Map<string, string>()
  readonly #repeating = new Set<Promise<void>>()

  constructor(hosts: readonly JudgedHost[], deps: JudgementDeps) {
    this.#hosts = hosts
    this.#deps = deps
    const domains = hosts.flatMap(host => host.domains)
    this.#domains = [...new Map(domains.map(domain => [domain.name, domain])).values()]
    this.#rates = new Map(hosts.flatMap(changedPoolsOn).map(pool => [pool, new ErrorRates()]))
  }

  /** True while most visitors get errors, but they are too few to tell. */
  get isInDoubt(): boolean {
    return [...this.#rates.values()].some(rates => rates.verdict().state === 'doubtful')
  }

  /** True if a longer watch would tell little: nobody asks the new servers, or many have. */
  get hasSeenEnough(): boolean {
    const counts = [...this.#rates.values()].map(rates => rates.requests)
    return this.#repeating.size === 0 && counts.every(count => count === 0 || count >= ENOUGH_REQUESTS)
  }

  /** Learns how the old servers answer. Call it before any server switches. */
  async begin(): Promise<void> {
    const { clock, signal } = this.#deps
    await this.#waitForBalancer()
    for (const domain of this.#domains) {
      const page = pageOf(domain)
      this.#oldStatuses.set(urlOf(page), this.#send(this.#serverOf(domain.oldPool, 'old'), page))
    }
    const limit = { clock, signal, timeoutMs: OLD_RESPONSE_MS, timeoutError: () => new Error('late') }
    // Only the time limit or an abort rejects. A late response still counts in `#compare`.
    await withTimeout(Promise.all(this.#oldStatuses.values()), limit).catch(() => undefined)
  }

  /** Judges the requests of visitors since the last look. @returns false if all balancers are silent */
  look(): Promise<boolean> {
    return this.#looks.run(async () => {
      const hasAnswer = await this.#read()
      for (const [pool, rates] of this.#rates) {
        if (rates.verdict().state !== 'bad') continue
        await Promise.all(this.#repeating) // they may show that a page fails in both versions
        const { state, errors } = rates.verdict()
        if (state === 'bad') this.#fail(pool, `the new servers answered with ${errorsText(errors)}`)
      }
      return hasAnswer
    })
  }

  /** Asks a new server for `/` of each domain that has one, unless that was done before. */
  async askDomains(): Promise<void> {
    const open = this.#domains.filter(({ name }) => !this.#statuses.has(name))
    if (open.length === 0) return
    await this.#waitForBalancer()
    const ask = async (domain: Domain) => {
      const { status, oldStatus = 500 } = await this.#compare(pageOf(domain), domain)
      if (status === undefined) return
      this.#statuses.set(domain.name, status)
      if (isError({ status }) && oldStatus < 500)
        this.#fail(
          domain.pool,
          differenceText(`GET ${pageOf(domain).path} of "${splitDomain(domain.name).host}"`, {
            status,
            oldStatus,
          }),
        )
    }
    await Promise.all(open.map(ask))
  }

  /** Returns what has tested the release. */
  evidence(): Judged {
    const rates = [...this.#rates.values()]
    const errors = rates.flatMap(each => each.errors())
    const hasLog = [...this.#positions.values()].some(position => position !== undefined)
    return {
      code: 'judged',
      domains: this.#domains.map(({ name }) => ({ name, status: this.#statuses.get(name) })),
      traffic: rates.length === 0 ? 'unchanged' : hasLog ? 'read' : 'unread',
      requests: sumOf(rates, 'requests'),
      errors: errors.length === 0 ? undefined : errorsText(errors),
    }
  }

  /** Looks until a balancer answers. After one wait in vain, the deploy waits no more until one has answered. */
  async #waitForBalancer(): Promise<void> {
    const { clock, signal } = this.#deps
    if (this.#areBalancersLost || (await poll(() => this.look(), { ...BALANCER_WAIT, clock, signal })))
      return
    this.#areBalancersLost = true
    this.#servers = []
  }

  async #read(): Promise<boolean> {
    const { hosts, signal } = this.#deps
    const ofDomains = this.#domains.flatMap(({ pool, oldPool = pool }) => [pool, oldPool])
    const pools = [...new Set([...this.#rates.keys(), ...ofDomains])].join()
    const balancers = pools === '' ? [] : aliveBalancers(hosts)
    // A host counts as done only for the requests that come after it.
    const done = this.#hosts.filter(({ servers }) => servers === 'done')
    const read = async (balancer: string) => {
      const request = { pools, after: this.#positions.get(balancer) }
      const traffic = await hosts
        .ask(balancer, 'GET /internal/pool-traffic', request, { signal, timeoutMs: LOOK_TIMEOUT_MS })
        .catch(() => undefined) // the next look reads from the same position
      return traffic === undefined ? [] : [{ balancer, traffic }]
    }
    const responses = (await Promise.all(balancers.map(read))).flat()
    if (responses.length === 0) return balancers.length === 0
    this.#areBalancersLost = false
    const isFirst = this.#positions.size === 0
    this.#servers = responses.flatMap(({ balancer, traffic: { servers } }) => {
      for (const server of servers)
        if (isFirst || this.#switchedHostOf(server) === undefined) this.#former.add(keyOf(server))
      return servers.map(each => ({ ...each, balancer, version: this.#versionOf(each, servers, done) }))
    })
    for (const { balancer, traffic } of responses) this.#count(balancer, traffic)
    return true
  }

  #versionOf(
    server: PoolTraffic['servers'][number],
    all: PoolTraffic['servers'],
    done: readonly JudgedHost[],
  ): Server['version'] {
    const host = this.#switchedHostOf(server)
    if (host === undefined) return 'old'
    if (!this.#former.has(keyOf(server))) return 'new'
    // With a fixed port, the new server has the address of the old one.
    const beside = all.filter(({ node, pool }) => node === server.node && pool === server.pool)
    return done.includes(host) && beside.every(each => this.#former.has(keyOf(each)))
      ? 'new'
      : undefined
  }

  /** Returns the host of a server, if that host has begun to change the server's pool. */
  #switchedHostOf({ node, pool }: PoolTraffic['servers'][number]): JudgedHost | undefined {
    return this.#hosts.find(
      host => host.node === node && host.servers !== 'not-begun' && changedPoolsOn(host).includes(pool),
    )
  }

  #count(balancer: string, { visits, position }: PoolTraffic): void {
    const old = this.#positions.get(balancer) === undefined ? 'before' : 'old'
    this.#positions.set(balancer, position)
    const own = this.#servers.filter(server => server.balancer === balancer)
    const servers = new Map(own.map(server => [`${server.pool} ${server.address}`, server]))
    for (const visit of visits) {
      const { pool = '', version } = servers.get(visit.server) ?? {}
      if (version === 'new') {
        this.#rates.get(pool)?.add('new', visit)
        this.#repeat(pool, visit)
      } else if (version === 'old') {
        const heirs = this.#domains.filter(({ oldPool }) => oldPool === pool).map(each => each.pool)
        for (const each of new Set([pool, ...heirs])) this.#rates.get(each)?.add(old, visit)
      }
    }
  }

  /** Repeats a visitor's failed GET in the background, if an old server can tell whose fault that is. */
  #repeat(pool: string, visit: Visit): void {
    const { host, path, visitor } = visit
    if (path === undefined || this.#repeated.has(urlOf(visit))) return
    const ofVisitor = [...this.#repeated.values()].filter(each => each === visitor)
    if (ofVisitor.length >= REPEATS_MAX.ofVisitor || this.#repeated.size >= REPEATS_MAX.ofDeploy) return
    const own = this.#domains.filter(each => each.pool === pool)
    const domain =
      own.find(each => covers(each, host)) ?? own.find(({ name }) => splitDomain(name).host === '*')
    const { oldPool = pool, isHttps = false } = domain ?? {}
    if (this.#serverOf(oldPool, 'old') === undefined) return
    this.#repeated.set(urlOf(visit), visitor)
    const rates = this.#rates.get(pool) as ErrorRates
    const repeating = this.#compare({ host, path, isHttps }, { pool, oldPool }).then(comparison => {
      const { status = 0, oldStatus } = comparison
      this.#repeating.delete(repeating)
      if (!isError({ status }) || oldStatus === undefined) return
      if (oldStatus >= 500) rates.excuse(visit)
      // After a 404, the page is new. One visitor's bad request for it must not fail the release.
      else if (oldStatus < 400) {
        const errors = errorsText(rates.errors())
        this.#fail(pool, `${differenceText(visit.page, comparison)}. Live traffic had ${errors}`)
      }
    })
    this.#repeating.add(repeating)
  }

  /** Asks a new and an old server in turn, until the old one does no better, or `ROUNDS` times. */
  async #compare(page: Page, { pool, oldPool }: Pick<Domain, 'pool' | 'oldPool'>): Promise<Comparison> {
    // The servers of an unchanged pool belong to both releases. They are asked when all others have switched.
    const isLast = this.#hosts.every(({ servers }) => servers !== 'not-begun')
    const version = !this.#rates.has(pool) && isLast ? 'old' : 'new'
    for (let round = 1; ; round++) {
      const status = await this.#send(this.#serverOf(pool, version), page)
      if (status === undefined || !isError({ status })) return { status }
      const old = version === 'old' && oldPool === pool ? undefined : this.#serverOf(oldPool, 'old')
      const oldStatus = (await this.#send(old, page)) ?? (await this.#oldStatuses.get(urlOf(page)))
      if (oldStatus === undefined || oldStatus >= 500 || round === ROUNDS) return { status, oldStatus }
    }
  }

  /** Picks a server that takes traffic. A new server that was drained or ejected must answer, too. */
  #serverOf(pool: string | undefined, version: 'old' | 'new'): Server | undefined {
    const servers = this.#servers.filter(server => server.pool === pool && server.version === version)
    const ready = servers.filter(({ isReady }) => isReady)
    if (version === 'new') return ready[0] ?? servers[0]
    return ready.find(server => this.#switchedHostOf(server) === undefined)
  }

  /** @returns the status. Undefined if the balancer could not send the request, which says nothing about the release */
  async #send(server: Server | undefined, page: Page): Promise<number | undefined> {
    if (server === undefined) return undefined
    const { hosts, signal } = this.#deps
    const request = { pool: server.pool, address: server.address, ...page }
    const options = { signal, timeoutMs: OWN_REQUEST_MS }
    const send = () => hosts.ask(server.balancer, 'POST /internal/own-request', request, options)
    return (await this.#ownRequests.run(send).catch(() => undefined))?.status
  }

  #fail(pool: string, problem: string): void {
    const name = shortNameOf(pool)
    this.#deps.fail(`${name}: ${problem}. To switch despite the errors, add --ignore-errors`)
  }
}

export function changedPoolsOn({ services }: JudgedHost): string[] {
  return services.flatMap(({ isChanged, pool }) => (isChanged && pool !== undefined ? pool : []))
}

/** Identifies a server on all balancers. They may reach it under different IP addresses. */
function keyOf({ pool, node, address }: PoolTraffic['servers'][number]): string {
  return `${pool} ${node} ${address.split(':').at(-1)}`
}

/** Returns the first page of a domain. For `*`, the balancer sends its own address as the host. */
function pageOf({ name, isHttps }: Domain): Page {
  const { host, path } = splitDomain(name)
  return { host: host === '*' ? undefined : host.replace('*', 'www'), path: `${path}/`, isHttps }
}

/** Without a host in the access log, any domain will do. */
function covers(domain: Domain, host: string | undefined): boolean {
  const name = splitDomain(domain.name).host
  return host === undefined || host === name || (name.startsWith('*.') && host.endsWith(name.slice(1)))
}

function differenceText(page: string, { status, oldStatus }: Comparison): string {
  const answer = status === LOOP_STATUS ? 'ends in a redirect loop' : `answers ${status}`
  return `${page} ${answer} in the new release, and ${status === LOOP_STATUS ? 'answers ' : ''}${oldStatus} in the old one`
}

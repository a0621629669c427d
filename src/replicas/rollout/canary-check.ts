import { type Clock, JobQueue, poll, splitDomain, sumOf, withTimeout } from '../../base/tools/index.ts'
import { toShortName } from '../../cluster/tags/tags.ts'
import type { Domain, LeaseReport } from '../applications/responses.ts'
import { ErrorRates, describeErrors, urlOf } from './error-rates.ts'
import { aliveBalancers, type DeployHosts } from './hosts.ts'
import { LOOP_STATUS } from '../../balancer/probes/index.ts'
import type { CanarySummary, PoolTraffic, Visit } from './responses.ts'
import { isError } from './visits.ts'

/** The current state of a host that takes part in the deploy. */
export interface CanaryHost {
  readonly node: string
  /** The progress of switching the host's servers to the new release. */
  readonly servers: 'not-begun' | 'begun' | 'done'
  readonly services: LeaseReport['services']
  readonly domains: readonly Domain[]
}

interface CanaryCheckDeps {
  readonly hosts: Pick<DeployHosts, 'ask' | 'members'>
  readonly clock: Clock
  readonly signal: AbortSignal
  readonly fail: (message: string) => void
}

type Server = PoolTraffic['servers'][number] & {
  readonly balancer: string
  /** The release that the server runs, or undefined if that can't be determined. */
  readonly version: 'old' | 'new' | undefined
}

/** A GET request that Muster sends to test a server. */
interface TestRequest extends Pick<Visit, 'host'> {
  readonly path: string
  readonly isHttps: boolean
}

/**
 * The HTTP statuses that a new server (`status`) and an old server (`oldStatus`) last returned for a
 * page. A status is undefined if no such server could be queried.
 */
interface Comparison {
  readonly status?: number | undefined
  readonly oldStatus?: number | undefined
}

const TRAFFIC_READ_TIMEOUT_MS = 5_000
/** How long to wait for at least one load balancer to respond. */
const BALANCER_WAIT = { pauseMs: 500, timeoutMs: 15_000 }
const TEST_REQUEST_TIMEOUT_MS = 25_000
const CONCURRENT_TEST_REQUESTS_MAX = 8
/**
 * How long to wait for the old servers' responses before switching. The wait is short because the new
 * release may be the fix for a page that hangs.
 */
const OLD_RESPONSE_MS = 2_000
/**
 * How many times in a row a page must fail on a new server and work on an old one before the release is
 * blamed. If a page fails at random in both releases, that happens by chance in at most 1 of 1,000
 * comparisons.
 */
const ROUNDS = 5
/** How many failed client requests Muster replays, per client and per deploy. */
const REPLAYS_MAX = { perClient: 2, ofDeploy: 30 }
/** The canary check may finish early after the new servers have handled this many requests. */
const ENOUGH_REQUESTS = 100

/**
 * Runs the canary check for a release (docs/internals/deploys.md). The release fails if one of Muster's
 * test requests fails on the new servers but works on the old ones, or if `ErrorRates` finds too many
 * errors in live traffic.
 */
export class CanaryCheck {
  readonly #hosts: readonly CanaryHost[]
  readonly #deps: CanaryCheckDeps
  readonly #domains: readonly Domain[]
  /** The error rates of each pool with a changed service. */
  readonly #rates: ReadonlyMap<string, ErrorRates>
  readonly #evaluations = new JobQueue()
  readonly #testRequests = new JobQueue(CONCURRENT_TEST_REQUESTS_MAX)
  /**
   * The position up to which the access log has been read, for each load balancer that has responded.
   */
  readonly #positions = new Map<string, number | undefined>()
  /**
   * The servers that already existed before their host switched to the new release, as keys from
   * `toServerKey`.
   */
  readonly #preexistingServers = new Set<string>()
  #servers: readonly Server[] = []
  #areBalancersLost = false
  /**
   * The HTTP status of each domain before the switch, by URL. It is saved because no old server remains
   * to compare with if there is only one host.
   */
  readonly #oldStatuses = new Map<string, Promise<number | undefined>>()
  readonly #statuses = new Map<string, number>()
  /** Maps the URL of each replayed request to the client that originally sent it. */
  readonly #replayed = new Map<string, string>()
  readonly #pendingReplays = new Set<Promise<void>>()

  constructor(hosts: readonly CanaryHost[], deps: CanaryCheckDeps) {
    this.#hosts = hosts
    this.#deps = deps
    const domains = hosts.flatMap(host => host.domains)
    this.#domains = [...new Map(domains.map(domain => [domain.name, domain])).values()]
    this.#rates = new Map(hosts.flatMap(listChangedPools).map(pool => [pool, new ErrorRates()]))
  }

  /** True while most clients get errors, but there is too little data to fail the release. */
  get isInconclusive(): boolean {
    return [...this.#rates.values()].some(rates => rates.evaluateRelease().state === 'doubtful')
  }

  /**
   * True if a longer canary check would reveal little, because each pool's new servers got either no
   * requests or plenty of them.
   */
  get hasSeenEnough(): boolean {
    const counts = [...this.#rates.values()].map(rates => rates.requests)
    return (
      this.#pendingReplays.size === 0 && counts.every(count => count === 0 || count >= ENOUGH_REQUESTS)
    )
  }

  /** Records how the old servers respond, as a baseline. Call it before any server is switched. */
  async begin(): Promise<void> {
    const { clock, signal } = this.#deps
    await this.#waitForBalancer()
    for (const domain of this.#domains) {
      const page = buildRootRequest(domain)
      this.#oldStatuses.set(
        urlOf(page),
        this.#sendTestRequest(this.#chooseServer(domain.oldPool, 'old'), page),
      )
    }
    const limit = { clock, signal, timeoutMs: OLD_RESPONSE_MS, timeoutError: () => new Error('late') }
    // This only rejects on a timeout or an abort. `#compareOldAndNew` can still use a response that arrives
    // late.
    await withTimeout(Promise.all(this.#oldStatuses.values()), limit).catch(() => undefined)
  }

  /**
   * Evaluates the client requests since the last call, and fails the deploy if the release is bad.
   * @returns False if no load balancer responded.
   */
  evaluateTraffic(): Promise<boolean> {
    return this.#evaluations.run(async () => {
      const hasAnswer = await this.#readTraffic()
      for (const [pool, rates] of this.#rates) {
        if (rates.evaluateRelease().state !== 'bad') continue
        // Wait for the replayed requests, which may show that a page fails in both releases.
        await Promise.all(this.#pendingReplays)
        const { state, errors } = rates.evaluateRelease()
        if (state === 'bad') this.#fail(pool, `the new servers answered with ${describeErrors(errors)}`)
      }
      return hasAnswer
    })
  }

  /**
   * Requests `/` of each untested domain from a new server, and fails the deploy if the response is
   * worse than that of the old servers.
   */
  async testDomains(): Promise<void> {
    const open = this.#domains.filter(({ name }) => !this.#statuses.has(name))
    if (open.length === 0) return
    await this.#waitForBalancer()
    const ask = async (domain: Domain) => {
      const { status, oldStatus = 500 } = await this.#compareOldAndNew(buildRootRequest(domain), domain)
      if (status === undefined) return
      this.#statuses.set(domain.name, status)
      // Another service's page, such as a frontend's fallback for `/api`, says nothing about this one.
      const isComparable = isError({ status }) || domain.oldPool === domain.pool
      if (isComparable && isWorse(status, oldStatus))
        this.#fail(
          domain.pool,
          describeDifference(
            `GET ${buildRootRequest(domain).path} of "${splitDomain(domain.name).host}"`,
            {
              status,
              oldStatus,
            },
          ),
        )
    }
    await Promise.all(open.map(ask))
  }

  /**
   * Returns a summary of how the release was tested: the domains that were requested, and the live
   * traffic.
   */
  summarize(): CanarySummary {
    const rates = [...this.#rates.values()]
    const errors = rates.flatMap(each => each.errors())
    const hasLog = [...this.#positions.values()].some(position => position !== undefined)
    return {
      code: 'judged',
      domains: this.#domains.map(({ name }) => ({ name, status: this.#statuses.get(name) })),
      traffic: rates.length === 0 ? 'unchanged' : hasLog ? 'read' : 'unread',
      requests: sumOf(rates, 'requests'),
      errors: errors.length === 0 ? undefined : describeErrors(errors),
    }
  }

  /**
   * Polls until a load balancer responds. If that times out, later calls return immediately until a
   * load balancer has responded again.
   */
  async #waitForBalancer(): Promise<void> {
    const { clock, signal } = this.#deps
    if (
      this.#areBalancersLost ||
      (await poll(() => this.evaluateTraffic(), { ...BALANCER_WAIT, clock, signal }))
    )
      return
    this.#areBalancersLost = true
    this.#servers = []
  }

  async #readTraffic(): Promise<boolean> {
    const { hosts, signal } = this.#deps
    const ofDomains = this.#domains.flatMap(({ pool, oldPool = pool }) => [pool, oldPool])
    const pools = [...new Set([...this.#rates.keys(), ...ofDomains])].join()
    const balancers = pools === '' ? [] : aliveBalancers(hosts)
    // Note which hosts have finished switching before reading the traffic. Otherwise, a host that
    // finishes during the read would have its old servers' requests attributed to the new release.
    const done = this.#hosts.filter(({ servers }) => servers === 'done')
    const read = async (balancer: string) => {
      const request = { pools, after: this.#positions.get(balancer) }
      const traffic = await hosts
        .ask(balancer, 'GET /internal/pool-traffic', request, {
          signal,
          timeoutMs: TRAFFIC_READ_TIMEOUT_MS,
        })
        .catch(() => undefined) // The next poll reads from the same position.
      return traffic === undefined ? [] : [{ balancer, traffic }]
    }
    const responses = (await Promise.all(balancers.map(read))).flat()
    if (responses.length === 0) return balancers.length === 0
    this.#areBalancersLost = false
    const isFirst = this.#positions.size === 0
    this.#servers = responses.flatMap(({ balancer, traffic: { servers } }) => {
      for (const server of servers)
        if (isFirst || this.#findSwitchingHost(server) === undefined)
          this.#preexistingServers.add(toServerKey(server))
      return servers.map(each => ({
        ...each,
        balancer,
        version: this.#determineVersion(each, servers, done),
      }))
    })
    for (const { balancer, traffic } of responses) this.#recordVisits(balancer, traffic)
    return true
  }

  #determineVersion(
    server: PoolTraffic['servers'][number],
    all: PoolTraffic['servers'],
    done: readonly CanaryHost[],
  ): Server['version'] {
    const host = this.#findSwitchingHost(server)
    if (host === undefined) return 'old'
    if (!this.#preexistingServers.has(toServerKey(server))) return 'new'
    // With a fixed port, the new server has the same address as the old one. If the host finished
    // switching and no new address appeared, the server must be new.
    const beside = all.filter(({ node, pool }) => node === server.node && pool === server.pool)
    return done.includes(host) && beside.every(each => this.#preexistingServers.has(toServerKey(each)))
      ? 'new'
      : undefined
  }

  /**
   * Returns the host of a server if that host has started switching the server's pool to the new
   * release.
   */
  #findSwitchingHost({ node, pool }: PoolTraffic['servers'][number]): CanaryHost | undefined {
    return this.#hosts.find(
      host =>
        host.node === node && host.servers !== 'not-begun' && listChangedPools(host).includes(pool),
    )
  }

  #recordVisits(balancer: string, { visits, position }: PoolTraffic): void {
    const old = this.#positions.get(balancer) === undefined ? 'before' : 'old'
    this.#positions.set(balancer, position)
    const own = this.#servers.filter(server => server.balancer === balancer)
    const servers = new Map(own.map(server => [`${server.pool} ${server.address}`, server]))
    for (const visit of visits) {
      const { pool = '', version } = servers.get(visit.server) ?? {}
      if (version === 'new') {
        this.#rates.get(pool)?.add('new', visit)
        this.#replayFailedRequest(pool, visit)
      } else if (version === 'old') {
        const replacementPools = this.#domains
          .filter(({ oldPool }) => oldPool === pool)
          .map(each => each.pool)
        for (const each of new Set([pool, ...replacementPools])) this.#rates.get(each)?.add(old, visit)
      }
    }
  }

  /**
   * Replays a client's failed GET request against a new and an old server in the background, to find
   * out whether the new release caused the error. Does nothing if no old server is available.
   */
  #replayFailedRequest(pool: string, visit: Visit): void {
    const { host, path, visitor } = visit
    if (path === undefined || this.#replayed.has(urlOf(visit))) return
    const perClient = [...this.#replayed.values()].filter(each => each === visitor)
    if (perClient.length >= REPLAYS_MAX.perClient || this.#replayed.size >= REPLAYS_MAX.ofDeploy) return
    const own = this.#domains.filter(each => each.pool === pool)
    const domain =
      own.find(each => matchesHost(each, host)) ??
      own.find(({ name }) => splitDomain(name).host === '*')
    const { oldPool = pool, isHttps = false } = domain ?? {}
    if (this.#chooseServer(oldPool, 'old') === undefined) return
    this.#replayed.set(urlOf(visit), visitor)
    const rates = this.#rates.get(pool) as ErrorRates
    const repeating = this.#compareOldAndNew({ host, path, isHttps }, { pool, oldPool }).then(
      comparison => {
        const { status = 0, oldStatus } = comparison
        this.#pendingReplays.delete(repeating)
        if (!isError({ status }) || oldStatus === undefined) return
        if (oldStatus >= 500) rates.markBrokenOnOldServer(visit)
        // Only fail the release if the page works on the old server. A 4xx there suggests that the page
        // is new, and then the error may just come from one client's bad request.
        else if (oldStatus < 400) {
          const errors = describeErrors(rates.errors())
          this.#fail(pool, `${describeDifference(visit.page, comparison)}. Live traffic had ${errors}`)
        }
      },
    )
    this.#pendingReplays.add(repeating)
  }

  /**
   * Requests a page from a new and an old server alternately. Stops as soon as the new server succeeds
   * or the old server fails too, or after `ROUNDS` rounds.
   */
  async #compareOldAndNew(
    page: TestRequest,
    { pool, oldPool }: Pick<Domain, 'pool' | 'oldPool'>,
  ): Promise<Comparison> {
    // A pool that this deploy doesn't change has no new servers. Test its existing ("old") servers
    // instead, but only once all hosts have started switching.
    const isLast = this.#hosts.every(({ servers }) => servers !== 'not-begun')
    const version = !this.#rates.has(pool) && isLast ? 'old' : 'new'
    for (let round = 1; ; round++) {
      const status = await this.#sendTestRequest(this.#chooseServer(pool, version), page)
      if (status === undefined || !isWorse(status, 200)) return { status }
      const old = version === 'old' && oldPool === pool ? undefined : this.#chooseServer(oldPool, 'old')
      const oldStatus =
        (await this.#sendTestRequest(old, page)) ?? (await this.#oldStatuses.get(urlOf(page)))
      if (oldStatus === undefined || !isWorse(status, oldStatus) || round === ROUNDS)
        return { status, oldStatus }
    }
  }

  /**
   * Chooses a server to send a test request to, preferring one in rotation. A new server is tested even
   * if it was drained or ejected.
   */
  #chooseServer(pool: string | undefined, version: 'old' | 'new'): Server | undefined {
    const servers = this.#servers.filter(server => server.pool === pool && server.version === version)
    const ready = servers.filter(({ isReady }) => isReady)
    if (version === 'new') return ready[0] ?? servers[0]
    return ready.find(server => this.#findSwitchingHost(server) === undefined)
  }

  /**
   * Sends a test request to a server through its load balancer.
   * @returns The HTTP status, or undefined if the request couldn't be sent, which says nothing about
   *   the release.
   */
  async #sendTestRequest(server: Server | undefined, page: TestRequest): Promise<number | undefined> {
    if (server === undefined) return undefined
    const { hosts, signal } = this.#deps
    const request = { pool: server.pool, address: server.address, ...page }
    const options = { signal, timeoutMs: TEST_REQUEST_TIMEOUT_MS }
    const send = () => hosts.ask(server.balancer, 'POST /internal/own-request', request, options)
    return (await this.#testRequests.run(send).catch(() => undefined))?.status
  }

  #fail(pool: string, problem: string): void {
    const name = toShortName(pool)
    this.#deps.fail(`${name}: ${problem}. To switch despite the errors, add --ignore-errors`)
  }
}

export function listChangedPools({ services }: CanaryHost): string[] {
  return services.flatMap(({ isChanged, pool }) => (isChanged && pool !== undefined ? pool : []))
}

/**
 * Returns a key that identifies a server across all load balancers. It omits the IP address, because
 * load balancers may reach the same server at different addresses.
 */
function toServerKey({ pool, node, address }: PoolTraffic['servers'][number]): string {
  return `${pool} ${node} ${address.split(':').at(-1)}`
}

/**
 * Returns the request for a domain's root page. For the domain `*`, the host is left undefined, and the
 * load balancer sends its own address instead.
 */
function buildRootRequest({ name, isHttps }: Domain): TestRequest {
  const { host, path } = splitDomain(name)
  return { host: host === '*' ? undefined : host.replace('*', 'www'), path: `${path}/`, isHttps }
}

/**
 * Returns true if the domain matches the request's host. If the access log has no host for the request,
 * every domain matches.
 */
function matchesHost(domain: Domain, host: string | undefined): boolean {
  const name = splitDomain(domain.name).host
  return host === undefined || host === name || (name.startsWith('*.') && host.endsWith(name.slice(1)))
}

/** A page or a redirect is better than a refusal such as 404, and a refusal is better than an error. */
function isWorse(status: number, than: number): boolean {
  const rank = (each: number) => (isError({ status: each }) ? 2 : Number(each >= 400))
  return rank(status) > rank(than)
}

function describeDifference(page: string, { status, oldStatus }: Comparison): string {
  const answer = status === LOOP_STATUS ? 'ends in a redirect loop' : `answers ${status}`
  return `${page} ${answer} in the new release, and ${status === LOOP_STATUS ? 'answers ' : ''}${oldStatus} in the old one`
}

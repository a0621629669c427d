import { formatCount, sumOf } from '../../base/tools/index.ts'
import type { Visit } from './responses.ts'
import { isError, Visits } from './visits.ts'

/**
 * Which servers handled a request: the old servers before the deploy (`before`), the old servers during
 * the deploy (`old`), or the new servers (`new`).
 */
type Version = 'before' | 'old' | 'new'

const CLIENTS_MAX = 1_000
/**
 * The thresholds that must all be reached for a release to be bad: the number of errors, the number of
 * affected clients, and their share of all clients.
 */
const BAD = { errors: 5, clients: 3, share: 0.05 }
/**
 * Errors are only blamed on the new release if the share of affected clients is more than this many
 * times as high as on the old servers.
 */
const ERROR_RATE_FACTOR = 3
/**
 * Normally, only errors on pages that worked on the old servers can prove that a release is bad. Once
 * this many clients get errors, errors on other pages count too. This matters on a quiet site, where
 * the old servers have served only a few pages.
 */
const MANY_CLIENTS = 5
const NAMED_PAGES_MAX = 3

/**
 * Compares the error rates of a pool's new servers with those of its old servers. It counts client
 * addresses instead of requests, so that a single client can't sway the result by sending many
 * requests. Does no I/O.
 */
export class ErrorRates {
  /** The number of requests to the new servers. */
  requests = 0
  readonly #visits = {
    before: new Visits(CLIENTS_MAX),
    old: new Visits(CLIENTS_MAX),
    new: new Visits(CLIENTS_MAX),
  }
  /** The URLs that also failed when Muster requested them from an old server. */
  readonly #brokenUrls = new Set<string>()

  add(version: Version, visit: Visit): void {
    this.#visits[version].add({ ...visit, server: '' }) // Treat all servers of a version as one.
    if (version === 'new') this.requests += visit.count
  }

  /**
   * Records that an old server also fails this request, so that the error may not be the new release's
   * fault.
   */
  markBrokenOnOldServer(visit: Visit): void {
    this.#brokenUrls.add(urlOf(visit))
  }

  errors(): Visit[] {
    return this.#visits.new.all().filter(isError)
  }

  /**
   * Evaluates the new release, and returns the errors that it is blamed for. `doubtful` means that most
   * clients get errors, but there is too little data to be sure.
   */
  evaluateRelease(): {
    readonly state: 'good' | 'doubtful' | 'bad'
    readonly errors: readonly Visit[]
  } {
    const errors = this.errors().length === 0 ? [] : this.#findNewErrors()
    if (errors.length === 0) return { state: 'good', errors }
    const shareOf = (some: readonly Visit[]) =>
      countClients(some) / countClients(this.#visits.new.all())
    const proven = countClients(errors) >= MANY_CLIENTS ? errors : this.#filterToPagesThatWorked(errors)
    if (
      countClients(proven) >= BAD.clients &&
      shareOf(proven) >= BAD.share &&
      sumOf(proven, 'count') >= BAD.errors
    )
      return { state: 'bad', errors: proven }
    return { state: countClients(errors) > 1 && shareOf(errors) > 0.5 ? 'doubtful' : 'good', errors }
  }

  /**
   * Keeps only the errors on pages that an old server served successfully, because any other page may
   * fail in both versions. If the old servers got no requests at all, keeps every error.
   */
  #filterToPagesThatWorked(errors: readonly Visit[]): Visit[] {
    const old = [...this.#visits.before.all(), ...this.#visits.old.all()]
    const pages = new Set(old.filter(({ status }) => status < 500).map(({ page }) => page))
    return errors.filter(({ page }) => old.length === 0 || pages.has(page))
  }

  /**
   * Returns the new servers' errors, except for those that occur on the old servers at a similar rate.
   */
  #findNewErrors(): Visit[] {
    const byPage = (version: Version) => Map.groupBy(this.#visits[version].all(), ({ page }) => page)
    const fresh = byPage('new')
    const others = [byPage('before'), byPage('old')]
    const isWorseOn = (pages: readonly string[], errors: readonly Visit[]) => {
      const visitsOf = (all: typeof fresh) => pages.flatMap(page => all.get(page) ?? [])
      const share = countClients(errors) / countClients(visitsOf(fresh))
      return others.every(other => share > ERROR_RATE_FACTOR * computeErrorShare(visitsOf(other)))
    }
    const newErrors: Visit[] = []
    const restOfSite = new Set([fresh, ...others].flatMap(all => [...all.keys()]))
    for (const [page, all] of Map.groupBy(this.errors(), visit => visit.page)) {
      // Normally, ignore errors for URLs that also failed when Muster replayed them on an old server.
      // But a replay has no query string or cookie, so its failure proves nothing if real clients got
      // the page from the old servers without errors.
      const good = others.flatMap(other => other.get(page) ?? []).filter(visit => !isError(visit))
      const hasWorked = countClients(good) > 1
      const errors = all.filter(visit => hasWorked || !this.#brokenUrls.has(urlOf(visit)))
      if (isWorseOn([page], errors)) newErrors.push(...errors)
      else restOfSite.delete(page)
    }
    // Also compare the site as a whole, because a database outage affects both versions, but possibly
    // on different pages.
    return isWorseOn([...restOfSite], newErrors) ? newErrors : []
  }
}

/**
 * Describes the errors: how many there are, how many client addresses they affected, and the pages that
 * failed for the most clients.
 */
export function describeErrors(errors: readonly Visit[]): string {
  const pages = [...Map.groupBy(errors, ({ page, status }) => `${page} (${status})`)]
    .sort(([, a], [, b]) => countClients(b) - countClients(a))
    .map(([text]) => text)
  const named = [...pages.slice(0, NAMED_PAGES_MAX), ...(pages.length > NAMED_PAGES_MAX ? ['…'] : [])]
  const clients = countClients(errors)
  const addresses = `${clients} ${clients === 1 ? 'client address' : 'client addresses'}`
  return `${formatCount(sumOf(errors, 'count'), 'error')} for ${addresses}: ${named.join(', ')}`
}

export function urlOf({ host = '', path = '' }: Pick<Visit, 'host' | 'path'>): string {
  return host + path
}

/**
 * Returns the fraction of clients that got an error, with one affected client subtracted. Otherwise, a
 * single attacker could cause errors on the old servers to make a bad release look no worse than the
 * old one.
 */
function computeErrorShare(visits: readonly Visit[]): number {
  return Math.max(0, countClients(visits.filter(isError)) - 1) / Math.max(1, countClients(visits))
}

function countClients(visits: readonly Visit[]): number {
  return new Set(visits.map(({ visitor }) => visitor)).size
}

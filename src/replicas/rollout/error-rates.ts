import { formatCount, groupBy, sumOf } from '../../base/tools/index.ts'
import type { Visit } from './responses.ts'
import { isError, Visits } from './visits.ts'

/**
 * Which servers handled a request: the old servers before the deploy (`before`), the old servers during
 * the deploy (`old`), or the new servers (`new`).
 */
type Version = 'before' | 'old' | 'new'

const VISITORS_MAX = 1_000
/**
 * The thresholds that must all be reached for a release to be bad: the number of errors, the number of
 * affected clients, and their share of all clients.
 */
const BAD = { errors: 5, visitors: 3, share: 0.05 }
/**
 * Errors are only blamed on the new release if the share of affected clients is more than this many
 * times as high as on the old servers.
 */
const TIMES_OLD = 3
/**
 * Once this many clients get errors, the errors count even on pages that the old servers never served.
 * This matters on a quiet site, where the old servers have served only a few pages.
 */
const CROWD = 5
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
    before: new Visits(VISITORS_MAX),
    old: new Visits(VISITORS_MAX),
    new: new Visits(VISITORS_MAX),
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
  excuse(visit: Visit): void {
    this.#brokenUrls.add(urlOf(visit))
  }

  errors(): Visit[] {
    return this.#visits.new.all().filter(isError)
  }

  /**
   * Evaluates the new release, and returns the errors that it is blamed for. `doubtful` means that most
   * clients get errors, but there is too little data to be sure.
   */
  verdict(): { readonly state: 'good' | 'doubtful' | 'bad'; readonly errors: readonly Visit[] } {
    const errors = this.errors().length === 0 ? [] : this.#ownErrors()
    if (errors.length === 0) return { state: 'good', errors }
    const shareOf = (some: readonly Visit[]) => visitorsIn(some) / visitorsIn(this.#visits.new.all())
    const proven = visitorsIn(errors) >= CROWD ? errors : this.#onPagesThatWorked(errors)
    if (
      visitorsIn(proven) >= BAD.visitors &&
      shareOf(proven) >= BAD.share &&
      sumOf(proven, 'count') >= BAD.errors
    )
      return { state: 'bad', errors: proven }
    return { state: visitorsIn(errors) > 1 && shareOf(errors) > 0.5 ? 'doubtful' : 'good', errors }
  }

  /**
   * Keeps only the errors on pages that an old server served successfully, because any other page may
   * fail in both versions. If the old servers got no requests at all, keeps every error.
   */
  #onPagesThatWorked(errors: readonly Visit[]): Visit[] {
    const old = [...this.#visits.before.all(), ...this.#visits.old.all()]
    const pages = new Set(old.filter(({ status }) => status < 500).map(({ page }) => page))
    return errors.filter(({ page }) => old.length === 0 || pages.has(page))
  }

  /**
   * Returns the new servers' errors, except for those that occur on the old servers at a similar rate.
   */
  #ownErrors(): Visit[] {
    const byPage = (version: Version) => groupBy(this.#visits[version].all(), ({ page }) => page)
    const [fresh, others] = [byPage('new'), [byPage('before'), byPage('old')]]
    const isWorseOn = (pages: readonly string[], errors: readonly Visit[]) => {
      const visitsOf = (all: typeof fresh) => pages.flatMap(page => all.get(page) ?? [])
      const share = visitorsIn(errors) / visitorsIn(visitsOf(fresh))
      return others.every(other => share > TIMES_OLD * errorShareOf(visitsOf(other)))
    }
    const own: Visit[] = []
    const restOfSite = new Set([fresh, ...others].flatMap(all => [...all.keys()]))
    for (const [page, all] of groupBy(this.errors(), visit => visit.page)) {
      // Muster's test request has no query string or cookie. Its failure on an old server therefore
      // proves nothing if the page worked for real clients.
      const good = others.flatMap(other => other.get(page) ?? []).filter(visit => !isError(visit))
      const hasWorked = visitorsIn(good) > 1
      const errors = all.filter(visit => hasWorked || !this.#brokenUrls.has(urlOf(visit)))
      if (isWorseOn([page], errors)) own.push(...errors)
      else restOfSite.delete(page)
    }
    // Also compare the site as a whole, because a database outage affects both versions, but possibly
    // on different pages.
    return isWorseOn([...restOfSite], own) ? own : []
  }
}

/**
 * Describes the errors: how many there are, how many client addresses they affected, and the pages that
 * failed for the most clients.
 */
export function errorsText(errors: readonly Visit[]): string {
  const pages = [...groupBy(errors, ({ page, status }) => `${page} (${status})`)]
    .sort(([, a], [, b]) => visitorsIn(b) - visitorsIn(a))
    .map(([text]) => text)
  const named = [...pages.slice(0, NAMED_PAGES_MAX), ...(pages.length > NAMED_PAGES_MAX ? ['…'] : [])]
  const visitors = visitorsIn(errors)
  const addresses = `${visitors} ${visitors === 1 ? 'client address' : 'client addresses'}`
  return `${formatCount(sumOf(errors, 'count'), 'error')} for ${addresses}: ${named.join(', ')}`
}

export function urlOf({ host = '', path = '' }: Pick<Visit, 'host' | 'path'>): string {
  return host + path
}

/**
 * Returns the fraction of clients that got an error. One affected client isn't counted, because an
 * attacker could cause errors on the old servers to hide a bad release.
 */
function errorShareOf(visits: readonly Visit[]): number {
  return Math.max(0, visitorsIn(visits.filter(isError)) - 1) / Math.max(1, visitorsIn(visits))
}

function visitorsIn(visits: readonly Visit[]): number {
  return new Set(visits.map(({ visitor }) => visitor)).size
}

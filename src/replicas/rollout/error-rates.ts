import { formatCount, groupBy, sumOf } from '../../base/tools/index.ts'
import type { Visit } from './responses.ts'
import { isError, Visits } from './visits.ts'

/** The servers that have answered a request. `before`: the old servers, before the deploy. */
type Version = 'before' | 'old' | 'new'

const VISITORS_MAX = 1_000
/** A release is bad only with so many errors, of so many visitors, who are such a share of all visitors. */
const BAD = { errors: 5, visitors: 3, share: 0.05 }
/** Errors are the release's fault only if they hit this many times the share of visitors that the old errors hit. */
const TIMES_OLD = 3
/** Errors of so many visitors count on any page. On a quiet site, the old servers have seen few pages. */
const CROWD = 5
const NAMED_PAGES_MAX = 3

/**
 * Compares the responses of the new servers of one pool with those of the old ones. It counts visitors, not
 * requests, so one address has one vote, however much it sends. Pure.
 */
export class ErrorRates {
  /** The number of requests to the new servers. */
  requests = 0
  readonly #visits = {
    before: new Visits(VISITORS_MAX),
    old: new Visits(VISITORS_MAX),
    new: new Visits(VISITORS_MAX),
  }
  /** The URLs that an old server has failed, too, when Muster asked it. */
  readonly #brokenUrls = new Set<string>()

  add(version: Version, visit: Visit): void {
    this.#visits[version].add({ ...visit, server: '' }) // all servers of a version count as one
    if (version === 'new') this.requests += visit.count
  }

  /** Notes that an old server fails this request, too. */
  excuse(visit: Visit): void {
    this.#brokenUrls.add(urlOf(visit))
  }

  errors(): Visit[] {
    return this.#visits.new.all().filter(isError)
  }

  /** `doubtful`: most visitors get errors, but they are too few to tell. */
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

  /** A page that no old server has answered may fail in both versions. If none has answered at all, each error counts. */
  #onPagesThatWorked(errors: readonly Visit[]): Visit[] {
    const old = [...this.#visits.before.all(), ...this.#visits.old.all()]
    const pages = new Set(old.filter(({ status }) => status < 500).map(({ page }) => page))
    return errors.filter(({ page }) => old.length === 0 || pages.has(page))
  }

  /** Returns the errors of the new servers that the old ones do not explain. */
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
      // Muster's request has no query and no cookie. It proves nothing about a page that has worked for visitors.
      const good = others.flatMap(other => other.get(page) ?? []).filter(visit => !isError(visit))
      const hasWorked = visitorsIn(good) > 1
      const errors = all.filter(visit => hasWorked || !this.#brokenUrls.has(urlOf(visit)))
      if (isWorseOn([page], errors)) own.push(...errors)
      else restOfSite.delete(page)
    }
    // An outage of a database hits both versions, but perhaps on different pages.
    return isWorseOn([...restOfSite], own) ? own : []
  }
}

/** Names the number of errors and of their addresses, and the pages that most addresses have asked for. */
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

/** Returns the share of visitors who got an error. One of them is left out, because that visitor may want to hide a bad release. */
function errorShareOf(visits: readonly Visit[]): number {
  return Math.max(0, visitorsIn(visits.filter(isError)) - 1) / Math.max(1, visitorsIn(visits))
}

function visitorsIn(visits: readonly Visit[]): number {
  return new Set(visits.map(({ visitor }) => visitor)).size
}

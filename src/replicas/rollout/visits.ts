/** Sums up requests by visitor and page. Visitors are hostile, so each of them has a bounded share. Pure. */
import type { AccessRecord } from '../../balancer/haproxy/index.ts'
import { shownRequest, visitorOf } from '../../balancer/metrics/index.ts'
import { HOST_NAME, PATH } from './constants.ts'
import type { Visit } from './responses.ts'

/** A visitor has this many pages with a good response, and at least as many with an error. */
const PAGES_MAX = 16
/** The name of all further pages of a visitor. */
const OTHER_PAGES = '* *'
/** With more visitors, a balancer's response could exceed its size limit. */
const REPORTED_VISITORS_MAX = 200

/** The requests of the latest visitors. */
export class Visits {
  readonly #visitorsMax: number
  /** The visitor with the oldest last request is first. */
  readonly #byVisitor = new Map<string, Map<string, Visit>>()

  constructor(visitorsMax: number) {
    this.#visitorsMax = visitorsMax
  }

  add(visit: Visit): void {
    const own = this.#byVisitor.get(visit.visitor) ?? new Map<string, Visit>()
    this.#byVisitor.delete(visit.visitor)
    this.#byVisitor.set(visit.visitor, own)
    const [oldest = ''] = this.#byVisitor.keys()
    if (this.#byVisitor.size > this.#visitorsMax) this.#byVisitor.delete(oldest)
    const keyOf = ({ server, page }: Visit) => `${server} ${page} ${isError(visit)}`
    const hasRoom = own.has(keyOf(visit)) || own.size < PAGES_MAX * (isError(visit) ? 2 : 1)
    const kept = hasRoom ? visit : { ...visit, page: OTHER_PAGES, path: undefined }
    own.set(keyOf(kept), { ...kept, count: kept.count + (own.get(keyOf(kept))?.count ?? 0) })
  }

  all(): Visit[] {
    return [...this.#byVisitor.values()].flatMap(own => [...own.values()])
  }
}

/** 501 says that the server does not know the visitor's method. */
export function isError({ status }: Pick<Visit, 'status'>): boolean {
  return status >= 500 && status !== 501
}

/** Sums up the responses of servers in a balancer's access log. */
export function visitsIn(requests: readonly AccessRecord[]): Visit[] {
  const visits = new Visits(REPORTED_VISITORS_MAX)
  for (const request of requests) {
    const { pool, address, client, status, host = '', path, isStalledUpload } = request
    if (address === undefined || status < 100 || isStalledUpload) continue
    const shown = shownRequest(request)
    const mayRepeat = isError(request) && ['GET', 'HEAD'].includes(request.method) && PATH.test(path)
    visits.add({
      server: `${pool} ${address}`,
      visitor: visitorOf(client),
      page: `${shown.method} ${shown.path}`,
      status,
      count: 1,
      ...(mayRepeat && { path, host: HOST_NAME.test(host) ? host : undefined }),
    })
  }
  return visits.all()
}

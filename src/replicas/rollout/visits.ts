/**
 * Aggregates requests by client and page. Clients can't be trusted, so the amount of data kept for each
 * client is limited. Does no I/O.
 */
import type { AccessRecord } from '../../balancer/haproxy/index.ts'
import { redactRequest, toClientKey } from '../../balancer/metrics/index.ts'
import { HOST_NAME, PATH } from './constants.ts'
import type { Visit } from './responses.ts'

/**
 * The number of pages that are tracked separately for each client. For failed requests, the limit is
 * twice as high, so that successful requests can't crowd them out.
 */
const PAGES_MAX = 16
/** The placeholder for a client's remaining pages once `PAGES_MAX` is reached. */
const OTHER_PAGES = '* *'
/**
 * The maximum number of clients that a load balancer reports. With more, its response could exceed the
 * size limit.
 */
const REPORTED_CLIENTS_MAX = 200

/** Aggregates the requests of the most recently active clients. */
export class Visits {
  readonly #clientsMax: number
  /** Each client's requests, ordered from the least to the most recently active client. */
  readonly #byClient = new Map<string, Map<string, Visit>>()

  constructor(clientsMax: number) {
    this.#clientsMax = clientsMax
  }

  add(visit: Visit): void {
    const clientVisits = this.#byClient.get(visit.visitor) ?? new Map<string, Visit>()
    this.#byClient.delete(visit.visitor)
    this.#byClient.set(visit.visitor, clientVisits)
    const [oldest = ''] = this.#byClient.keys()
    if (this.#byClient.size > this.#clientsMax) this.#byClient.delete(oldest)
    const keyOf = ({ server, page }: Visit) => `${server} ${page} ${isError(visit)}`
    const hasRoom =
      clientVisits.has(keyOf(visit)) || clientVisits.size < PAGES_MAX * (isError(visit) ? 2 : 1)
    const kept = hasRoom ? visit : { ...visit, page: OTHER_PAGES, path: undefined }
    clientVisits.set(keyOf(kept), {
      ...kept,
      count: kept.count + (clientVisits.get(keyOf(kept))?.count ?? 0),
    })
  }

  all(): Visit[] {
    return [...this.#byClient.values()].flatMap(own => [...own.values()])
  }
}

/**
 * Returns true for a 5xx status other than 501, which only means that the server doesn't support the
 * client's HTTP method.
 */
export function isError({ status }: Pick<Visit, 'status'>): boolean {
  return status >= 500 && status !== 501
}

/** Aggregates the records of a load balancer's access log by client, page and server. */
export function aggregateVisits(requests: readonly AccessRecord[]): Visit[] {
  const visits = new Visits(REPORTED_CLIENTS_MAX)
  for (const request of requests) {
    const { pool, address, client, status, host = '', path, isStalledUpload } = request
    if (address === undefined || status < 100 || isStalledUpload) continue
    const shown = redactRequest(request)
    const mayRepeat = isError(request) && ['GET', 'HEAD'].includes(request.method) && PATH.test(path)
    visits.add({
      server: `${pool} ${address}`,
      visitor: toClientKey(client),
      page: `${shown.method} ${shown.path}`,
      status,
      count: 1,
      ...(mayRepeat && { path, host: HOST_NAME.test(host) ? host : undefined }),
    })
  }
  return visits.all()
}

import type { PoolErrors } from './responses.ts'

/** Says how far a host has switched its servers. */
export type Switch = 'not-begun' | 'begun' | 'done'

interface Counts {
  requests: number
  errors: number
}

/** With fewer requests on old servers, the pool's traffic before the deploy counts, too. */
const OLD_REQUESTS_MIN = 20
/** A release is bad only if at least `ERRORS_MIN` requests and `ERROR_SHARE_MIN` of all requests fail. */
const ERRORS_MIN = 5
const ERROR_SHARE_MIN = 0.05
/**
 * A release is bad only if its error rate is at least this many times the rate of the other servers.
 * Errors that all servers have are not the release's fault.
 */
const TIMES_OTHERS = 3

/** Compares the responses of all new servers of one pool with those of all old ones. Pure. */
export class ErrorRates {
  readonly fresh: Counts = { requests: 0, errors: 0 }
  readonly #old: Counts = { requests: 0, errors: 0 }
  readonly #before: Counts = { requests: 0, errors: 0 }
  /** The counts of each balancer's last response, by address. `isOld`: its first response had the server. */
  readonly #last = new Map<string, Map<string, Counts & { readonly isOld: boolean }>>()

  /** Takes the counts of one balancer. Its first response should come before any host switches. */
  add(balancer: string, { servers, recent }: PoolErrors, switchOf: (node: string) => Switch): void {
    const last = this.#last.get(balancer)
    if (last === undefined) addTo(this.#before, recent)
    const next = servers.map(({ node, address, requests, errors }) => {
      const known = last?.get(address)
      const isOld = known?.isOld ?? last === undefined
      // A server with a fixed port is counted from 0 after its restart.
      const since =
        known !== undefined && known.requests <= requests ? known : { requests: 0, errors: 0 }
      const added = { requests: requests - since.requests, errors: Math.max(0, errors - since.errors) }
      const state = switchOf(node)
      if (last !== undefined && state === 'not-begun') addTo(this.#old, added)
      else if (last !== undefined && (state === 'done' || !isOld)) addTo(this.fresh, added)
      return [address, { requests, errors, isOld }] as const
    })
    this.#last.set(balancer, new Map(next))
  }

  /** Returns a sentence if the new servers answer with many more errors. */
  problem(): string | undefined {
    const others = { ...this.#old }
    if (others.requests < OLD_REQUESTS_MIN) addTo(others, this.#before)
    const { requests, errors } = this.fresh
    const otherShare = others.requests > 0 ? others.errors / others.requests : 0
    const isBad =
      errors >= ERRORS_MIN && errors / requests >= Math.max(ERROR_SHARE_MIN, TIMES_OTHERS * otherShare)
    if (!isBad) return undefined
    return `${errors} of ${requests} requests were answered with an error (5xx); on the other servers ${others.errors} of ${others.requests}`
  }
}

function addTo(sum: Counts, { requests, errors }: Counts): void {
  sum.requests += requests
  sum.errors += errors
}

import * as z from 'zod'

const HOUR = 3_600_000
const WEEK = 7 * 86_400_000

/**
 * The rate limits of Let's Encrypt (letsencrypt.org/docs/rate-limits). Each is a token bucket that
 * holds `count` tokens and refills completely in `periodMs`. Renewals are exempt from `orders` and
 * `domain`.
 */
const BUCKETS = {
  /** New orders per account. */
  orders: { count: 300, periodMs: 3 * HOUR },
  /** New certificates per registered domain. */
  domain: { count: 50, periodMs: WEEK },
  /** Certificates per host name. */
  name: { count: 5, periodMs: WEEK },
  /** Failed challenges per host name. */
  failures: { count: 5, periodMs: HOUR },
} as const
type Bucket = keyof typeof BUCKETS

/**
 * Matches the URL of Let's Encrypt, the only authority for which the token buckets are used. Other
 * certificate authorities have different limits or none, so Muster only follows their `Retry-After`
 * headers.
 */
const LETS_ENCRYPT = /^https:\/\/acme-v02\.api\.letsencrypt\.org[:/]/
/**
 * The number of tokens in the `orders` bucket that are reserved for domains whose order is likely to
 * succeed.
 */
const ORDERS_RESERVED = 250
/**
 * When merging another load balancer's rate limit state, two times are treated as equal if they differ
 * by less than this, because a small difference only reflects how long the response took to arrive.
 */
const SAME_TIME_MS = 10_000

/**
 * Which other orders a certificate authority's `Retry-After` applies to, in addition to the order that
 * was refused.
 */
export type PauseScope = 'all' | 'orders' | 'domain'

/** A host name that needs a certificate. */
export interface CertificateCandidate {
  readonly host: string
  /** The registered domain, such as `example.co.uk`. */
  readonly domain: string
  readonly isRenewal: boolean
  /** True if the challenge for this host name is likely to fail. */
  readonly isLikelyToFail: boolean
}

export interface LimitWait {
  readonly limit: Bucket | 'retry-after'
  readonly untilMs: number
}

/** The format in which load balancers save and exchange their `Limits`. */
export const limitsSchema = z.object({
  directory: z.string().max(1_000),
  times: z.array(z.tuple([z.string().max(300), z.number()])).max(20_000),
})
export type SavedLimits = z.output<typeof limitsSchema>

/**
 * Tracks how much of one certificate authority's rate limits all the load balancers have used together.
 * Does no I/O. Times are in milliseconds since the Unix epoch.
 */
export class Limits {
  readonly directory: string
  /**
   * The time at which each rate limit's token bucket is full again, or at which each `Retry-After`
   * pause ends. These times only move forward, so if two load balancers disagree, the later time is the
   * more up-to-date one.
   */
  readonly #times = new Map<string, number>()

  constructor(directory: string) {
    this.directory = directory
  }

  /**
   * Returns the rate limit that delays the order for a host name the longest, or undefined if the
   * certificate can be ordered now.
   */
  findLongestWait(applicant: CertificateCandidate, nowMs: number): LimitWait | undefined {
    const buckets = listApplicableBuckets(applicant)
    const pauses = (['all', ...buckets] as const).map(scope => ({
      limit: 'retry-after' as const,
      untilMs: this.#times.get(`pause ${toLimitKey(scope, applicant)}`) ?? 0,
    }))
    const tokens = buckets.map(limit => {
      const { count, periodMs } = BUCKETS[limit]
      const needed = limit === 'orders' && applicant.isLikelyToFail ? 1 + ORDERS_RESERVED : 1
      const fullAtMs = this.#times.get(toLimitKey(limit, applicant)) ?? -Infinity
      return { limit, untilMs: fullAtMs - periodMs + (needed * periodMs) / count }
    })
    const longest = [...pauses, ...tokens].reduce((a, b) => (b.untilMs > a.untilMs ? b : a))
    return longest.untilMs > nowMs ? longest : undefined
  }

  /**
   * Predicts the wait for each host name in the queue, assuming that all the host names before it get
   * their certificates. Host names that don't have to wait are omitted.
   */
  predictWaits(queue: readonly CertificateCandidate[], nowMs: number): Map<string, LimitWait> {
    const future = new Limits(this.directory)
    future.merge(this.toJSON(), 0)
    const waits = new Map<string, LimitWait>()
    for (const applicant of queue) {
      const wait = future.findLongestWait(applicant, nowMs)
      if (wait !== undefined) waits.set(applicant.host, wait)
      // An order that has to wait for the `domain` limit won't be placed for days, so it doesn't use a
      // token from the `orders` bucket now.
      if (wait?.limit !== 'domain') future.takeToken('orders', applicant, nowMs)
      future.takeToken('domain', applicant, nowMs)
    }
    return waits
  }

  /** Takes a token from a bucket, if the bucket applies to this certificate authority and host name. */
  takeToken(bucket: Bucket, applicant: CertificateCandidate, nowMs: number): void {
    if (!LETS_ENCRYPT.test(this.directory) || !listApplicableBuckets(applicant).includes(bucket)) return
    const { count, periodMs } = BUCKETS[bucket]
    const key = toLimitKey(bucket, applicant)
    this.#times.set(key, Math.max(this.#times.get(key) ?? 0, nowMs) + periodMs / count)
  }

  pause(scope: PauseScope, applicant: CertificateCandidate, untilMs: number): void {
    this.#times.set(`pause ${toLimitKey(scope, applicant)}`, untilMs)
  }

  /**
   * Merges rate limit state from disk or from another load balancer, keeping the later of each pair of
   * times.
   * @param clockOffsetMs How far this load balancer's clock is ahead of the clock that produced the
   *   times in `saved`.
   */
  merge(saved: SavedLimits | undefined, clockOffsetMs: number): void {
    if (saved?.directory !== this.directory) return
    for (const [key, ms] of saved.times)
      if (ms + clockOffsetMs > (this.#times.get(key) ?? -Infinity) + SAME_TIME_MS)
        this.#times.set(key, ms + clockOffsetMs)
  }

  /**
   * Removes the times that have passed, and caps any that are too far in the future because the clock
   * was set back.
   */
  prune(nowMs: number): void {
    for (const [key, ms] of this.#times) {
      const [kind = ''] = key.split(' ')
      const periodMs = Object.hasOwn(BUCKETS, kind) ? BUCKETS[kind as Bucket].periodMs : WEEK
      if (ms <= nowMs) this.#times.delete(key)
      else this.#times.set(key, Math.min(ms, nowMs + periodMs))
    }
  }

  toJSON(): SavedLimits {
    return { directory: this.directory, times: [...this.#times] }
  }
}

function listApplicableBuckets({ isRenewal }: CertificateCandidate): readonly Bucket[] {
  return isRenewal ? ['name', 'failures'] : ['orders', 'domain', 'name', 'failures']
}

function toLimitKey(scope: Bucket | PauseScope, { host, domain }: CertificateCandidate): string {
  if (scope === 'all' || scope === 'orders') return scope
  return `${scope} ${scope === 'domain' ? domain : host}`
}

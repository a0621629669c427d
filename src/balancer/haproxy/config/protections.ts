/**
 * Defines the pool settings that control which requests reach the servers, and how responses are
 * modified on the way back. In `muster.yaml`, these are settings of a service. `file/protections.ts`
 * generates HAProxy's configuration lines from them.
 */
import { hostOf, isDomain, PLAIN_HTTP_PREFIX } from '../../../base/tools/index.ts'
import * as z from 'zod'
import {
  count,
  duration,
  flag,
  line,
  listOf,
  networks,
  orNull,
  settings,
  size,
  text,
} from '../../../base/tools/schema.ts'
import { type DomainSettings } from './domains.ts'

const USERS_MAX = 100
const NETWORKS_MAX = 500
const DAY_MS = 86_400_000

const hasEntriesUpTo = (max: number) => (given: object) => {
  const { length } = Object.keys(given)
  return length >= 1 && length <= max
}

export const PROTECTION_KEYS = {
  basic_auth: orNull(
    z
      .record(
        text.regex(
          /^[\w.@+-]{1,64}$/,
          'a user name must be at most 64 characters long, and contain only letters, digits and the characters "_.@+-"',
        ),
        line.min(1, 'must not be empty').max(256, 'must be at most 256 characters'),
        'must be a map of user names to passwords',
      )
      .refine(hasEntriesUpTo(USERS_MAX), `must have 1 to ${USERS_MAX} users`),
  ).describe(
    "Requires clients to log in. The value is a map of user names to passwords. Clients without valid credentials get a 401. Plain HTTP requests are redirected to HTTPS first, and the servers don't receive the `Authorization` header (see [Access control](../guides/access-control.md)).",
  ),
  ip_allow_list: orNull(
    networks.refine(
      hasEntriesUpTo(NETWORKS_MAX),
      `must have 1 to ${NETWORKS_MAX} addresses or networks`,
    ),
  ).describe(
    'The client IP addresses or networks that are allowed access. All other clients get a 403. Default: all clients are allowed.',
  ),
  rate_limit: orNull(
    settings({
      average: count(1e6)
        .min(1)
        .describe('The number of requests that one client may send per `period`.'),
      period: duration
        .refine(ms => ms >= 1_000 && ms <= DAY_MS, 'must be between 1s and 24h')
        .prefault('1s')
        .describe("The period over which a client's requests are counted."),
    }),
  ).describe(
    'Limits the request rate per IP address (or per /64 network for IPv6). Every load balancer counts separately, and requests over the limit get a 429. Default: no limit.',
  ),
  max_request_body: orNull(
    size.refine(bytes => bytes > 0 && bytes <= 2 ** 40, 'must be a size between 1b and 1024g'),
  ).describe(
    'The maximum size of a request body, such as `10MB`. Larger requests get a 413. A request without a `Content-Length` header gets a 411 if its body exceeds about 14 kB. Default: no limit.',
  ),
  hsts: orNull(text.regex(/^\d{1,4}[dhms]$/, 'must be a duration such as 365d or 5m')).describe(
    'Sends the `Strict-Transport-Security` header, so that browsers refuse plain HTTP for this long after an HTTPS visit. For example, `365d`. Default: the header is not sent.',
  ),
  compress: flag
    .default(false)
    .describe('Compresses text responses with gzip, except for event streams.'),
  redirect_from: orNull(
    listOf(
      'must be a domain',
      line
        .toLowerCase()
        .refine(
          name => isDomain(name) && !name.includes('*'),
          'must be a domain such as www.example.org, or http://www.example.org for a domain without HTTPS',
        ),
    ),
  ).describe(
    'Additional domains that redirect to the first entry of `domains`, using status 308. Each of them gets a route and a certificate.',
  ),
}

/**
 * The `client_limits` setting, which turns the per-client request limits of `file/request-limits.ts` on or off.
 * In `muster.yaml`, it is also a setting of a service.
 */
export const clientLimits = flag
  .default(true)
  .describe(
    'While the servers are at capacity, a client that sends many requests from one IP address has to wait, or gets a 429. With `false`, a single client can occupy all of your workers.',
  )

type Protections = z.output<z.ZodObject<typeof PROTECTION_KEYS>>

/** Returns the names of the protections that are enabled for a pool. */
export function listProtections(pool: Protections): (keyof Protections)[] {
  const keys = Object.keys(PROTECTION_KEYS) as (keyof Protections)[]
  return keys.filter(key => pool[key] !== null && pool[key] !== false)
}

/** Returns true if the pool has a setting that makes HAProxy reject some clients or requests. */
export function hasAccessRestrictions(pool: Protections | undefined): boolean {
  return Boolean(pool?.basic_auth ?? pool?.ip_allow_list ?? pool?.rate_limit ?? pool?.max_request_body)
}

/**
 * Reports the protections that can't work with this pool's other settings.
 * @param ingress how requests reach the load balancer
 */
export function checkProtections(
  pool: Protections & DomainSettings & { readonly mode: string; readonly protocol: string },
  ingress: { readonly hasTls: boolean; readonly hasProxy: boolean },
  report: (path: readonly PropertyKey[], message: string) => void,
): void {
  if (pool.mode === 'tcp')
    for (const key of listProtections(pool))
      report([key], 'cannot be used in TCP mode, which does not parse HTTP requests')
  if (pool.max_request_body !== null && pool.protocol === 'h2')
    report(
      ['max_request_body'],
      'cannot be used with "protocol: h2", because gRPC calls don\'t declare their length',
    )
  const domains = pool.domains ?? []
  const redirected = pool.redirect_from ?? []
  if (redirected.length > 0 && /[*/]/.test((domains[0] ?? '*').replace(PLAIN_HTTP_PREFIX, '')))
    report(
      ['redirect_from'],
      'requires the first entry of "domains" to be the domain to redirect to, without a path',
    )
  for (const name of redirected.map(hostOf).filter(name => domains.map(hostOf).includes(name)))
    report(['redirect_from'], `${name} is also in "domains"; remove it from "redirect_from"`)
  const isPlain = domains.some(name => name.startsWith(PLAIN_HTTP_PREFIX) || !ingress.hasTls)
  if (pool.basic_auth !== null && isPlain && !ingress.hasProxy)
    report(
      ['basic_auth'],
      'needs HTTPS for all "domains", or passwords would cross the network unencrypted. If a proxy in front of Muster terminates TLS, list it in trusted_proxies',
    )
}

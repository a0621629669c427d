/**
 * The settings of a pool that decide which requests reach its servers, and what a response gets on its way back.
 * In an application's file, they are keys of the service. `file/protections.ts` makes HAProxy's lines from them.
 */
import { hostOf, isDomain, PLAIN } from '../../../base/tools/index.ts'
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

const hasOneTo = (max: number) => (given: object) => {
  const { length } = Object.keys(given)
  return length >= 1 && length <= max
}

export const PROTECTION_KEYS = {
  basic_auth: orNull(
    z
      .record(
        text.regex(/^[\w.@+-]{1,64}$/, 'a user has up to 64 letters, digits and _ . @ + -'),
        line.min(1, 'must not be empty').max(256, 'takes at most 256 characters'),
        'takes a map from users to their passwords',
      )
      .refine(hasOneTo(USERS_MAX), `takes 1 to ${USERS_MAX} users`),
  ).describe(
    'Users with their passwords. Other visitors get 401. Plain HTTP is redirected first, and servers do not get the header `Authorization`.',
  ),
  ip_allow_list: orNull(
    networks.refine(hasOneTo(NETWORKS_MAX), `takes 1 to ${NETWORKS_MAX} addresses or networks`),
  ).describe('The addresses or networks of the visitors that may come. Others get 403. Default: all.'),
  rate_limit: orNull(
    settings({
      average: count(1e6).min(1).describe('The requests that one visitor may send in a `period`.'),
      period: duration
        .refine(ms => ms >= 1_000 && ms <= DAY_MS, 'takes 1s to 24h')
        .prefault('1s')
        .describe('The time in which they are counted.'),
    }),
  ).describe(
    'A limit for each address, or /64 network of IPv6, on each balancer. Further requests get 429. Default: none.',
  ),
  max_request_body: orNull(
    size.refine(bytes => bytes > 0 && bytes <= 2 ** 40, 'takes a size from 1b to 1024g'),
  ).describe(
    'The largest body of a request, such as `10MB`. A larger one gets 413. A request without `Content-Length` gets 411 from about 14 kB on. Default: no limit.',
  ),
  hsts: orNull(text.regex(/^\d{1,4}[dhms]$/, 'takes a time such as 365d or 5m')).describe(
    'How long browsers refuse plain HTTP after a visit by HTTPS, such as `365d`. Default: no such header.',
  ),
  compress: flag.default(false).describe('Compress text with gzip, except event streams.'),
  redirect_from: orNull(
    listOf(
      'takes a name',
      line
        .toLowerCase()
        .refine(
          name => isDomain(name) && !name.includes('*'),
          'takes www.example.org, or http://www.example.org for a name without HTTPS',
        ),
    ),
  ).describe(
    'More host names, each with a route and a certificate. Their requests are redirected (308) to the first of `domains`.',
  ),
}

/** The switch for the lines of `file/turns.ts`. In an application's file, it is a key of the service, too. */
export const visitorLimits = flag
  .default(true)
  .describe(
    'While the servers have no room, an address with many requests waits, or gets 429. With `false`, one visitor can take all workers.',
  )

type Protections = z.output<z.ZodObject<typeof PROTECTION_KEYS>>

/** Returns the names of the protections that a pool has. */
export function protectionsOf(pool: Protections): (keyof Protections)[] {
  const keys = Object.keys(PROTECTION_KEYS) as (keyof Protections)[]
  return keys.filter(key => pool[key] !== null && pool[key] !== false)
}

/** True if the pool refuses some visitors or requests. */
export function isClosed(pool: Protections | undefined): boolean {
  return Boolean(pool?.basic_auth ?? pool?.ip_allow_list ?? pool?.rate_limit ?? pool?.max_request_body)
}

/**
 * Reports the protections that cannot work in this pool.
 * @param front how requests reach the balancer
 */
export function checkProtections(
  pool: Protections & DomainSettings & { readonly mode: string; readonly protocol: string },
  front: { readonly hasTls: boolean; readonly hasProxy: boolean },
  report: (path: readonly PropertyKey[], message: string) => void,
): void {
  if (pool.mode === 'tcp')
    for (const key of protectionsOf(pool)) report([key], 'mode tcp cannot see requests')
  if (pool.max_request_body !== null && pool.protocol === 'h2')
    report(
      ['max_request_body'],
      'cannot be used with "protocol: h2", because gRPC calls have no length',
    )
  const [domains, redirected] = [pool.domains ?? [], pool.redirect_from ?? []]
  if (redirected.length > 0 && /[*/]/.test((domains[0] ?? '*').replace(PLAIN, '')))
    report(['redirect_from'], 'needs "domains" that begin with the name to redirect to, without a path')
  for (const name of redirected.map(hostOf).filter(name => domains.map(hostOf).includes(name)))
    report(['redirect_from'], `${name} is also in "domains"; remove it there`)
  const isPlain = domains.some(name => name.startsWith(PLAIN) || !front.hasTls)
  if (pool.basic_auth !== null && isPlain && !front.hasProxy)
    report(
      ['basic_auth'],
      'needs HTTPS for all "domains", or passwords would cross the network unencrypted. If a proxy in front has the certificate, list it in trusted_proxies',
    )
}

/** Faults that make requests fail in different ways, and what the summary must say about each one. */
import { execFileSync } from 'node:child_process'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect } from 'vitest'
import { loadOn } from '../../harness/tier.ts'
import { eventually } from '../../harness/wait.ts'
import type { Status } from '../../../src/cluster/api/index.ts'
import { type Shop, type ShopOptions, type ServerName, SERVERS } from './shop.ts'

export interface Fault extends ShopOptions {
  /** Starts the fault. */
  readonly cause: (shop: Shop) => Promise<unknown> | void
  readonly summary: RegExp
  readonly detail?: RegExp
  /** If omitted, expects `degraded`, or `outage` if enough requests have failed. */
  readonly status?: Status
  /** The next step that the dashboard suggests. */
  readonly next?: RegExp
  /** Checks an effect on users that the shop's own load generator can't see. */
  readonly confirm?: (shop: Shop) => Promise<void>
}

/** The headline when there are no alerts and no failed requests. */
export const CALM = /^0 of [\d,]+ requests? failed in the last 5 minutes\.$/

const fault =
  (name: string, servers: readonly ServerName[] = ['web-2']) =>
  (shop: Shop) => {
    for (const server of servers) shop.setFault(server, name)
  }
const drain = (shop: Shop, server: string, ...flags: string[]) =>
  shop.tier.ask(shop.lb, 'drain', server, ...flags)

/**
 * Checks that every HTTPS request fails because the certificate has expired, and that a client that
 * skips certificate verification loses no requests.
 */
async function confirmExpiry({ tier, hosts }: Shop): Promise<void> {
  const statsOf = async (insecure: boolean) => {
    await using load = loadOn(tier, { url: `https://${hosts.siteIp}:8443/`, insecure })
    await eventually(
      () => load.stats(),
      ({ good, lost }) => good + lost >= 50,
    )
    return await load.stop()
  }
  const { good, failures } = await statsOf(false)
  expect(good).toBe(0)
  for (const { what } of failures) expect(what).toMatch(/expired/i)
  expect(await statsOf(true)).toMatchObject({ lost: 0, unknown: 0 })
}

export const FAULTS: Readonly<Record<string, Fault>> = {
  'crash loop': {
    cause: fault('crash'),
    summary: /web keeps crashing on web-2: .*ECONNREFUSED 10\.0\.0\.31:5432/,
    next: /muster logs web --all-hosts$/,
  },
  'host cut off': {
    cause: shop => shop.hosts.network.cutLink(3),
    summary: /web-2 is not responding\./,
  },
  'pool empty': {
    cause: fault('crash', SERVERS),
    summary: /web keeps crashing on .*ECONNREFUSED/,
    status: 'outage',
  },
  'queue full': {
    pool: { max_connections: 1, timeouts: { queue: '1s' } },
    cause: fault('slow', SERVERS),
    summary: /Pool web is overloaded\./,
    status: 'degraded',
  },
  'last server drained': {
    cause: async shop => {
      for (const server of SERVERS) await drain(shop, server, '--force', '--reason', 'a test')
    },
    summary: /web-\d is drained\./, // the cause of the empty pool
    detail: /drained by/,
    next: /muster drain --undo web-\d$/,
    status: 'outage',
  },
  'certificate expired': {
    cause: async ({ tier, lb, hosts }) => {
      const pem = join(tier.directory, 'old.pem')
      const file = join(lb.directory, 'muster.yaml')
      const request = `openssl req -new -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=shop.example -keyout ${pem}`
      execFileSync(
        'sh',
        [
          '-c',
          `${request} > ${pem}.csr && openssl x509 -req -in ${pem}.csr -key ${pem} -days -1 >> ${pem}`,
        ],
        { stdio: 'ignore' },
      )
      const config = JSON.parse(readFileSync(file, 'utf8'))
      config.balancer.frontends.https = {
        pool: 'web',
        tls: { bind: `${hosts.siteIp}:8443`, certificates: [pem] },
      }
      writeFileSync(file, JSON.stringify(config))
      await tier.ask(lb, 'apply').catch(() => undefined) // `muster apply` warns
    },
    summary: /The certificate old\.pem has expired\./,
    confirm: confirmExpiry,
    status: 'outage',
  },
}

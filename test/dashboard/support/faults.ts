/** Twenty faults, and what the summary must say of each. */
import { execFileSync } from 'node:child_process'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect } from 'vitest'
import { loadOn } from '../../../lab/harness/tier.ts'
import { eventually } from '../../../lab/harness/wait.ts'
import type { Status } from '../../../src/cluster/api/index.ts'
import { type Shop, type ShopOptions, type ServerName, SERVERS } from './shop.ts'

export interface Fault extends ShopOptions {
  /** Starts the fault. */
  readonly cause: (shop: Shop) => Promise<unknown> | void
  readonly summary: RegExp
  readonly detail?: RegExp
  /** Absent: `degraded`, or `outage` if enough requests have failed. */
  readonly status?: Status
  /** The step that the page advises. */
  readonly next?: RegExp
  /** Checks an effect on users that the cluster's own load cannot see. @returns the result in words */
  readonly confirm?: (shop: Shop) => Promise<string>
  /** True if the fault ends by itself within seconds. */
  readonly isShort?: boolean
}

/** The headline without an alert and without a failed request. */
export const CALM = /^0 of [\d,]+ requests? failed in the last 5 minutes\.$/

const signal = async (shop: Shop, name: string) => shop.tier.signal(await shop.pidOf('web-2'), name)
const fault =
  (name: string, servers: readonly ServerName[] = ['web-2']) =>
  (shop: Shop) => {
    for (const server of servers) shop.setFault(server, name)
  }
/** A fault that only a new process has. */
const startWith = (name: string) => async (shop: Shop) => {
  shop.setFault('web-2', name)
  await shop.tier.ask(shop.agents['web-2'], 'restart', 'web', '--no-wait')
}
const drain = (shop: Shop, server: string, ...flags: string[]) =>
  shop.tier.ask(shop.lb, 'drain', server, ...flags)

/** All requests over HTTPS fail because of the certificate's date. A client that ignores it loses none. */
async function confirmExpiry({ tier, hosts }: Shop): Promise<string> {
  const statsOf = async (insecure: boolean) => {
    await using load = loadOn(tier, { url: `https://${hosts.siteIp}:8443/`, insecure })
    await eventually(
      () => load.stats(),
      ({ good, lost }) => good + lost >= 50,
    )
    return await load.stop()
  }
  const { good, lost, failures } = await statsOf(false)
  expect(good).toBe(0)
  for (const { what } of failures) expect(what).toMatch(/expired/i)
  expect(await statsOf(true)).toMatchObject({ lost: 0, unknown: 0 })
  return `All ${lost} requests over HTTPS failed: ${failures[0]?.what}.`
}

export const FAULTS: Readonly<Record<string, Fault>> = {
  'process killed': {
    cause: shop => signal(shop, 'KILL'),
    summary: /web (has crashed|keeps crashing) on web-2/,
    detail: /SIGKILL/,
    isShort: true,
  },
  'crash loop': {
    cause: fault('crash'),
    summary: /web keeps crashing on web-2: .*ECONNREFUSED 10\.0\.0\.31:5432/,
    next: /muster logs web --all-hosts$/,
  },
  'out of memory': {
    cause: fault('out-of-memory'),
    summary: /web (has crashed|keeps crashing) on web-2/,
    detail: /out of memory/,
  },
  frozen: {
    cause: shop => signal(shop, 'STOP'),
    summary: /web is frozen on web-2\./,
    next: /on web-2: kill -CONT \d+$/,
  },
  slow: {
    cause: fault('slow'),
    summary: /web-2 is slow\./,
    detail: /only (half|a quarter) of/,
  },
  'wrong port': {
    cause: startWith('wrong-port'),
    summary: /web listens on the wrong port on web-2/,
    detail: /3001/,
  },
  'never ready': { cause: startWith('never-ready'), summary: /web is not ready on web-2/ },
  'check fails': {
    cause: fault('check-fails'),
    summary: /web-2 fails its health check\./,
    detail: /500/,
  },
  'application answers 500': {
    cause: fault('errors', SERVERS),
    summary: /Requests for web fail\./,
    status: 'degraded', // the load comes from one address
  },
  'host cut off': {
    cause: shop => shop.hosts.cutLink(3),
    summary: /web-2 does not answer\./,
  },
  'agent killed': {
    cause: shop => shop.tier.signal('web-2', 'KILL'),
    summary: /The agent of web-2 does not answer\./,
  },
  'HAProxy killed': {
    cause: async shop =>
      shop.tier.signal((await shop.lb.status()).balancer?.haproxy.pid as number, 'KILL'),
    summary: /HAProxy on lb (is down|does not answer)\.|haproxy has crashed on lb/,
    isShort: true,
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
  'disk full': {
    hasSmallDisk: true,
    cause: async shop => {
      await shop.tier.exec('sh', '-c', `cat /dev/zero > ${shop.lb.directory}/s/full; true`)
      // The event log needs a new block of the disk only after some records.
      for (let i = 0; i < 8; i++) {
        await drain(shop, 'web-1', '--no-wait', '--reason', 'x'.repeat(100))
        await drain(shop, 'web-1', '--undo')
      }
    },
    summary: /The disk of lb is full or read-only\./,
  },
  drained: {
    cause: shop => drain(shop, 'web-2', '--reason', 'new disk'),
    summary: CALM,
    status: 'ok',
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
      const [pem, file] = [join(tier.directory, 'old.pem'), join(lb.directory, 'muster.yaml')]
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
      await tier.ask(lb, 'apply').catch(() => undefined) // it warns
    },
    summary: /The certificate old\.pem has expired\./,
    confirm: confirmExpiry,
    status: 'outage',
  },
  'cluster split': {
    cause: shop => Promise.all([3, 4].map(host => shop.hosts.cutLink(host, ['gossip']))),
    summary: /The agent of web-[23] does not answer\./,
  },
  'this agent alone': {
    cause: shop => shop.hosts.cutLink(1, ['gossip']),
    summary: /lb hears no other host\./,
  },
}

/** Interprets the backends and addresses in HAProxy's configuration file, without any I/O. */
import { type Address, formatAddress } from '../../base/tools/index.ts'
import {
  AFFINITY_TABLE,
  DASHBOARD_BACKEND,
  LIMITED_TABLE,
  OWN_REQUESTS,
  RATE_TABLE,
  REFUSED_TABLE,
  STREAMS_TABLE,
  TURNS_TABLE,
  CLIENTS_TABLE,
} from './config/config.ts'
import type { HaproxyControl } from './drivers/haproxy-control.ts'
import { listBindAddresses } from './file/config-structure.ts'
import { isStatisticsPage } from './file/missing-settings.ts'
import { isOldWorkersSection } from './file/old-workers.ts'
import { NO_SITE_POOL, poolOf } from '../pool/index.ts'
import type { ServerLayout } from './plan/layout.ts'

type Loaded = HaproxyControl['loaded']

const TABLES = [CLIENTS_TABLE, STREAMS_TABLE, TURNS_TABLE, LIMITED_TABLE, REFUSED_TABLE, AFFINITY_TABLE]

/**
 * Returns the name under which a backend's requests are counted: the backend's pool if it has one, or
 * else the backend's name.
 * @returns undefined for backends whose requests are not counted:
 * - the dashboard, Muster's stick tables, Muster's own requests and `NO_SITE_POOL`
 * - the backends that forward to the current worker, which counts those requests
 * - a statistics page, because it responds to a browser's request for `/favicon.ico` with 503
 */
export function resolveBackendPool(
  backend: string,
  layout: ServerLayout,
  loaded: Loaded,
): string | undefined {
  const name = poolOf(backend)
  if (name === NO_SITE_POOL || name === OWN_REQUESTS || TABLES.includes(name)) return undefined
  if (name.startsWith(RATE_TABLE) || isOldWorkersSection(backend)) return undefined
  if (layout.hasPool(name)) return name
  const pool = layout.staticServers()?.poolOf(backend)
  if (pool !== undefined) return pool
  return backend === DASHBOARD_BACKEND || isStatisticsPage(loaded, backend) ? undefined : name
}

/** Returns a function that tests whether HAProxy itself listens on an address. */
export function createFrontendMatcher(loaded: Loaded, nodeIp: string): (address: Address) => boolean {
  const binds = new Set(
    listBindAddresses(loaded.filter(({ title }) => !title.startsWith('backend '))).map(bind =>
      bind.replace(/^ipv[46]@/, ''),
    ),
  )
  const ports = new Set([...binds].map(bind => Number(bind.slice(bind.lastIndexOf(':') + 1))))
  const isLocalIp = (ip: string) => ip === nodeIp || /^127\.|^::1$/.test(ip)
  return ({ ip, port }) =>
    ports.has(port) &&
    (binds.has(formatAddress({ ip, port })) ||
      (isLocalIp(ip) && ['', '*', '0.0.0.0', '::', '[::]'].some(any => binds.has(`${any}:${port}`))))
}

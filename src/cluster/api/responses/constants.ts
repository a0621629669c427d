/**
 * The API constants that are needed at run time. They are in a separate file, so that importing them
 * doesn't load the schemas.
 */

/** The kinds of event log records. */
export const HISTORY_KINDS = [
  'member',
  'service',
  'receipt',
  'command',
  'guard',
  'outlier',
  'check',
  'agent',
  'alert',
  'scale',
  'address',
] as const

export const ROLES = ['operator', 'viewer', 'metrics', 'traefik'] as const

/**
 * True for the roles that programs use: Prometheus and Traefik. Their keys never expire, and are issued
 * directly, without a login link.
 */
export function isMachineClientRole(role: unknown): role is 'metrics' | 'traefik' {
  return role === 'metrics' || role === 'traefik'
}

/**
 * The stages of a deploy on one host, in order:
 * - `open`: no other deploy of the application can begin.
 * - `prepared`: new pools, databases and other services that use pulled images are added.
 * - `servers`: the services that have a pool run the new release.
 * - `all`: all workers run the new release too. Each worker has already been tried on one host.
 * - `domains`: each domain is routed to its pool in the new release. This stage only applies to load
 *   balancers, and only if a domain moves to another pool.
 */
export const STAGES = ['open', 'prepared', 'servers', 'all', 'domains'] as const
export type Stage = (typeof STAGES)[number]

/** The time ranges for which a balancer has metrics, such as the last 10 minutes. */
export const RANGES = ['10m', '1h', '24h', '7d'] as const

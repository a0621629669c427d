/**
 * The API's constants that are needed at run time. They have their own file, so that importing them does
 * not load the schemas.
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
export function isProgramRole(role: unknown): role is 'metrics' | 'traefik' {
  return role === 'metrics' || role === 'traefik'
}

/**
 * The stages of a deploy on one host, in their order:
 * - `open`: no other deploy of the application can begin.
 * - `prepared`: new pools, databases and other pulled images are added.
 * - `servers`: the services with a pool run the new release.
 * - `all`: so do all workers. One host has tried each of them before.
 * - `domains`: each domain leads to its pool in the new release. Only balancers get this stage, if a domain moves.
 */
export const STAGES = ['open', 'prepared', 'servers', 'all', 'domains'] as const
export type Stage = (typeof STAGES)[number]

/** The time ranges for which a balancer has metrics, such as the last 10 minutes. */
export const RANGES = ['10m', '1h', '24h', '7d'] as const

/** Lists that code needs at run time. They have a file of their own, so that nobody loads the schemas for them. */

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
  'status',
  'scale',
  'address',
] as const

export const ROLES = ['operator', 'viewer', 'metrics', 'traefik'] as const

/** True for the role of a program. Its key lasts, and needs no link. */
export function isProgramRole(role: unknown): role is 'metrics' | 'traefik' {
  return role === 'metrics' || role === 'traefik'
}

/** The longest time for which a deploy watches its first new replica. */
export const WATCH_MS_MAX = 3_600_000

export const DEPLOY_ENDS = [
  'done',
  'failed',
  'stopped',
  'interrupted',
  'agent-stopped',
  'agent-killed',
] as const

/** The times for which a balancer has metrics. Each ends now. */
export const RANGES = ['10m', '1h', '24h', '7d'] as const

/** The limits of the state that all hosts share. Agents with different limits would never agree. */
export const STATE_LIMITS = {
  /** The maximum size of an entry as JSON, with its key and its writer. */
  entryBytes: 1_024,
  values: 1_024,
  /** The most values of one writer. With these, one balancer can store a drain for each of 200 hosts, in two pools. */
  valuesOfWriter: 512,
  tombstones: 512,
  /** The most entries that fit into the body of a request. */
  entriesInRequest: 50,
} as const

/** The impacts on users, the worst first. `diagnostics/alerts/impacts.ts` explains each. */
export const IMPACT_CODES = [
  'down',
  'cut-off',
  'none-active',
  'waiting',
  'unserved',
  'backup',
  'expired',
  'failing-often',
  'two-active',
  'failing',
  'queue',
  'no-certificate',
  'silent',
  'idle',
  'backup-down',
  'unsure',
  'slow',
  'unaffected',
  'no-site',
  'none',
] as const

/** The evidence from requests while there is no alert. `stall`: a pool gets requests, and answers none. */
export const EVIDENCE = ['stall', 'answers', 'nothing'] as const

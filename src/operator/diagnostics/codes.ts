/**
 * The codes for how a fault affects users, the worst first. `alerts/impacts.ts` explains
 * each code.
 */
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

/**
 * The codes that describe a balancer's traffic while no alert is firing:
 * - `stall`: a pool gets requests, but answers none.
 * - `answers`: a request was answered recently.
 * - `nothing`: no request was answered recently, so the traffic proves nothing.
 */
export const EVIDENCE = ['stall', 'answers', 'nothing'] as const

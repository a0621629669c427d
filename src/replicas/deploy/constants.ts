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

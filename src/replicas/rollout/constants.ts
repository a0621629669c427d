/** The longest time for which a deploy watches its first new replica. */
export const WATCH_MS_MAX = 3_600_000

/** The host names and paths that a request of Muster's own may have. */
export const HOST_NAME = /^[\w.-]{1,253}$/
export const PATH = /^\/[!-~]{0,200}$/

export const DEPLOY_ENDS = [
  'done',
  'failed',
  'stopped',
  'interrupted',
  'agent-stopped',
  'agent-killed',
] as const

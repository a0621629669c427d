/** The maximum duration of a deploy's canary check. */
export const CANARY_MS_MAX = 3_600_000

/** The domains and paths that are allowed in a test request that Muster itself sends. */
export const HOST_NAME = /^[\w.-]{1,253}$/
export const PATH = /^\/[!-~]{0,200}$/

export const DEPLOY_OUTCOMES = [
  'done',
  'failed',
  'stopped',
  'interrupted',
  'agent-stopped',
  'agent-killed',
] as const

/**
 * A load balancer's alerts, and its messages about the HAProxy template and about manual changes to
 * HAProxy.
 */
import {
  type AlertTypes,
  say,
  POOL_ALERT,
  type Sentences,
  shell,
  UNWRITABLE_DISK,
} from '../../base/tools/index.ts'
import { CANNOT_ASK } from '../../cluster/node/sentences.ts'
import type { DriftReport } from './apply/drift.ts'
import type { HaproxyProblem } from './config/errors.ts'
import type { MissingSetting } from './file/missing-settings.ts'

/** The reason why the latest pools or configuration couldn't be applied to HAProxy. */
export interface BalancerProblem {
  readonly code: 'template' | 'config-refused' | 'config-invalid' | 'disk' | 'balancer-problem'
  readonly message: string
}

/** A problem on this load balancer that is reported as an alert. */
export type BalancerAlert =
  | BalancerProblem
  /**
   * A static server in the user's template, which doesn't belong to any member, is failing HAProxy's
   * health checks.
   */
  | {
      readonly code: 'template-server-down'
      readonly pool: string
      readonly server: string
      readonly address: string
    }
  /** The open file limit allows fewer connections than the operator set in `max_connections`. */
  | {
      readonly code: 'open-files'
      readonly filesMax: number
      readonly allowed: number
      readonly wanted: number
    }
  /** A pool is in maintenance mode. `by` is the operator who turned it on. */
  | { readonly code: 'maintenance'; readonly pool: string; readonly by: string }
  /** This load balancer isn't sharing its stick tables with the load balancers listed in `silent`. */
  | { readonly code: 'stick-tables-unshared'; readonly silent: readonly string[] }

const INVALID_CONFIGURATION = {
  code: 'config-invalid',
  topic: 'host',
  severity: 'warning',
  summary: ({ node }: { readonly node: string }) => say`The new configuration of ${node} is invalid`,
  next: ['Correct the file, then test it', 'muster plan'],
} as const

export const BALANCER_ALERTS: AlertTypes<BalancerAlert> = {
  template: {
    ...INVALID_CONFIGURATION,
    description: ({ message }) =>
      say`the template is invalid; the previous one stays active: ${message}`,
  },
  'config-refused': {
    ...INVALID_CONFIGURATION,
    description: ({ message }) =>
      say`HAProxy rejected the new configuration; the previous one stays active: ${message}`,
  },
  'config-invalid': {
    ...INVALID_CONFIGURATION,
    description: ({ message }) =>
      say`the configuration was not applied; the previous one stays active: ${message}`,
  },
  'balancer-problem': {
    topic: 'server',
    severity: 'warning',
    summary: ({ node }) => say`HAProxy on ${node} cannot be updated`,
    description: ({ message }) => say`HAProxy cannot be updated: ${message}`,
    next: ["Check HAProxy's log", 'muster logs haproxy'],
  },
  disk: {
    ...UNWRITABLE_DISK,
    description: ({ message }) =>
      say`HAProxy keeps running, but this node cannot write files: ${message}`,
  },
  maintenance: {
    ...POOL_ALERT,
    severity: 'info',
    summary: ({ pool }) => say`${pool} is in maintenance mode`,
    description: ({ pool, by }) =>
      say`${by} put ${pool} into maintenance mode, so its users get a 503 page`,
    next: ({ pool }) => ['To turn maintenance mode off', shell`muster maintenance off ${pool}`],
  },
  'open-files': {
    topic: 'host',
    severity: 'info',
    summary: ({ node }) => say`The open file limit on ${node} is too low for balancer.max_connections`,
    description: ({ filesMax, allowed, wanted }) =>
      say`HAProxy accepts only ${allowed} of the ${wanted} connections set in balancer.max_connections, because the agent is limited to ${filesMax} open files`,
    next: 'Raise the open file limit (LimitNOFILE, or ulimit -Hn), then stop and start the agent',
  },
  'stick-tables-unshared': {
    ...CANNOT_ASK,
    description: ({ silent }) =>
      say`this load balancer does not share its stick tables with ${silent}, so clients with sticky sessions may be sent to a different server if they switch load balancers`,
    next: `${CANNOT_ASK.next}, and the same sticky pools`,
  },
  'template-server-down': {
    code: 'check-fails',
    topic: 'server',
    severity: 'warning',
    subject: ({ server }) => server,
    summary: ({ server }) => say`${server} fails its health check`,
    description: ({ pool, server, address }) =>
      say`${server} (${address}) is failing HAProxy's health check, so it gets no requests from pool ${pool}. This server is listed only in the template`,
    next: 'Start the server. If it is gone for good, remove its line from the template, or add "disabled" to that line',
  },
}

/** The messages that explain the consequences of each setting that a template can be missing. */
export const MISSING_SETTING_SENTENCES: Sentences<MissingSetting, 'setting'> = {
  'option redispatch 1': ({ setting }) =>
    say`${setting} is missing: requests to a dead server are retried on the same server, so about a third of them fail or are delayed by several seconds until the health checks detect the failure`,
  'retry-on conn-failure empty-response': ({ setting }) =>
    say`${setting} is missing: if a server crashes, the requests it was handling fail. When you add it, also add "http-request disable-l7-retry unless METH_GET", so that no POST runs twice`,
  check: ({ setting, servers }) =>
    say`${setting} is missing for ${servers}: a dead server keeps getting requests until the cluster marks its host as failed and this agent can no longer connect to the server`,
  'option idle-close-on-response': ({ setting }) =>
    say`${setting} is missing: every reload closes idle keep-alive connections, and requests that clients send on them at that moment fail`,
  'chroot {{settings.chroot}}': unreachableSocketText,
  'chroot /': unreachableSocketText,
  'user haproxy': unreachableSocketText,
  unused: ({ paths }) => unusedSettingsText(Array.isArray(paths) ? paths : []),
}

/**
 * Returns the warning about settings that the template doesn't use. It appears in `muster plan`, the
 * agent's log and `muster doctor`.
 */
export function unusedSettingsText(paths: readonly string[]): string {
  const [verb, pronoun] = paths.length === 1 ? ['has', 'it'] : ['have', 'them']
  // Join the paths here, because `say` would truncate a list.
  const names = paths.map(path => say`${path}`).join(', ')
  return (
    `${names} ${verb} no effect, because your HAProxy template does not use ${pronoun}. ` +
    `Either copy the lines for ${pronoun} from the output of muster template, or remove ${pronoun} from the configuration`
  )
}

/** The messages that explain what Muster did about a change that someone else made to HAProxy. */
export const DRIFT_SENTENCES: Sentences<DriftReport, 'outcome'> = {
  restored: 'restored',
  kept: 'kept until someone runs muster apply, because balancer.drift is set to adopt',
  left: 'not restored for now, because someone keeps changing it; to restore it, run muster apply',
}

const PROBLEM_CODE_BY_ERROR: Readonly<Record<string, BalancerProblem['code']>> = {
  BALANCER_TEMPLATE: 'template',
  BALANCER_CONFIG_REFUSED: 'config-refused',
  BALANCER_CONFIG: 'config-invalid',
  CONFIG_INVALID: 'config-invalid',
  BALANCER_UNWRITTEN: 'disk',
  ENOSPC: 'disk',
  EROFS: 'disk',
  EDQUOT: 'disk',
  EACCES: 'disk',
}

/** Maps an error's code to the corresponding alert code. Unknown errors become `balancer-problem`. */
export function toBalancerProblem({ code, message }: HaproxyProblem): BalancerProblem {
  return { code: PROBLEM_CODE_BY_ERROR[code] ?? 'balancer-problem', message }
}

function unreachableSocketText({ setting }: MissingSetting): string {
  return say`${setting} is missing from the template's global section: requests cannot be queued while all servers are down, because HAProxy cannot open the agent's socket`
}

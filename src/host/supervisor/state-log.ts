import { type Log, shell } from '../../base/tools/index.ts'
import type { ServiceCore } from './service-core.ts'

interface ServiceFacts {
  readonly name: string
  readonly pid: number | undefined
  readonly hasNewConfig: boolean
  readonly nowMs: number
}

/**
 * After the first 20 recent restarts, only every 100th is logged. Otherwise, a crash loop would use up
 * the size limit of the agent's log.
 */
const LOGGED_RESTARTS = { first: 20, every: 100 }

/** Logs the state that a service has just entered, if an operator needs to know it. */
export function logNewState(
  core: ServiceCore,
  { name, pid, hasNewConfig, nowMs }: ServiceFacts,
  log: Log,
): void {
  const { state, reason, restarts, recentRestarts, failures } = core
  const isLogged =
    recentRestarts <= LOGGED_RESTARTS.first || recentRestarts % LOGGED_RESTARTS.every === 0
  if (state === 'backoff' && isLogged) {
    const againInMs = Math.round(Math.max(0, (core.nextTickMs() ?? nowMs) - nowMs))
    log.warn({ reason, failures, restarts, againInMs }, 'a service failed; restarting it')
  }
  if (state === 'quarantined')
    log.error(
      { reason, failures },
      `a service failed and will not be restarted; once you have fixed it, run ${shell`muster restart ${name}`}`,
    )
  if (state === 'exited')
    log[core.failure === undefined ? 'info' : 'error'](
      { reason },
      `a service exited and will not be restarted automatically; to start it, run ${shell`muster restart ${name}`}`,
    )
  if (state !== 'ready') return
  if (restarts > 0 && isLogged) log.info({ pid, restarts }, 'a service is ready again')
  if (hasNewConfig) log.info({ pid }, 'a service is ready with its new configuration')
}

import { type Log, shell } from '../../base/tools/index.ts'
import type { ServiceCore } from './service-core.ts'

interface ServiceFacts {
  readonly name: string
  readonly pid: number | undefined
  readonly hasNewConfig: boolean
  readonly nowMs: number
}

/** Logs the state that a service has just entered, if an operator needs to know it. */
export function logNewState(
  core: ServiceCore,
  { name, pid, hasNewConfig, nowMs }: ServiceFacts,
  log: Log,
): void {
  const { state, reason, restarts, failures } = core
  if (state === 'backoff') {
    const againInMs = Math.round(Math.max(0, (core.nextTickMs() ?? nowMs) - nowMs))
    log.warn({ reason, failures, againInMs }, 'a service failed; restarting it')
  }
  if (state === 'quarantined')
    log.error(
      { reason, failures },
      `a service failed and is no longer restarted; when you have repaired it, run ${shell`muster restart ${name}`}`,
    )
  if (state === 'ended')
    log[core.failure === undefined ? 'info' : 'error'](
      { reason },
      `a service has ended, and is not started again by itself; to start it, run ${shell`muster restart ${name}`}`,
    )
  if (state !== 'ready') return
  if (restarts > 0) log.info({ pid, restarts }, 'a service is ready again')
  if (hasNewConfig) log.info({ pid }, 'a service is ready with its new configuration')
}

import type { LogLineReport, LogPage } from '../../api/index.ts'
import { type Clock, type Log, messageOf, readRegularFile, sleep } from '../../base/index.ts'
import type { BalancerSettings } from '../../config/index.ts'
import { ACCESS_LOG, appendToFile, savePosition, sendToSyslog } from '../../logs/index.ts'
import { type LogSources, readLogPage } from '../services/logs.ts'

interface CopyDeps extends LogSources {
  readonly clock: Clock
  readonly log: Log
  /** Returns `balancer.access_log`, which can change while the agent runs. */
  readonly target: () => BalancerSettings['access_log']
  readonly syslogFacility: string
  /** The file with the position up to which the log was copied. */
  readonly positionPath: string
  /** True at the first start of HAProxy. Then the whole log is copied. */
  readonly isLogNew: boolean
}

const POSITION_BYTES_MAX = 1_000
const POLL_MS = 250
const RETRY_MS = 5_000

/**
 * Copies the access log to a file or to syslog, with the names of members, until `signal` is
 * aborted. Continues where the last agent has stopped. After an error, tries again: the lines stay
 * in the access log meanwhile.
 */
export async function copyAccessLog(deps: CopyDeps, signal: AbortSignal): Promise<void> {
  const { clock, log, positionPath, target } = deps
  const saved = readRegularFile(positionPath, POSITION_BYTES_MAX).catch(() => undefined)
  let position = deps.isLogNew ? '' : await saved // undefined: only new lines are copied
  let hasFailed = false
  while (!signal.aborted) {
    const to = target()
    let pauseMs = POLL_MS
    try {
      const page = typeof to === 'boolean' ? undefined : await copyPage(deps, to, position)
      if (page?.next !== position) await savePosition(positionPath, page?.next)
      position = page?.next
      if (page?.more === true) pauseMs = 0
      hasFailed = false
    } catch (failure) {
      const fields = { to, reason: messageOf(failure) }
      if (!hasFailed) log.warn(fields, 'cannot copy the access log; muster logs access still has it')
      hasFailed = true
      pauseMs = RETRY_MS
    }
    await sleep(clock, pauseMs, signal).catch(() => undefined)
  }
}

async function copyPage(deps: CopyDeps, to: string, after: string | undefined): Promise<LogPage> {
  const start = after === undefined ? { last: 0 } : { after }
  const page = readLogPage(deps, { service: ACCESS_LOG, ...start })
  if (page.lines.length > 0 && to === 'syslog')
    await sendToSyslog(textOf(page.lines), deps.syslogFacility)
  if (page.lines.length > 0 && to !== 'syslog') await appendToFile(to, textOf(page.lines, true))
  return page
}

function textOf(lines: readonly LogLineReport[], hasTime = false): string {
  return lines.map(({ at, line }) => `${hasTime ? `${at} ` : ''}${line}\n`).join('')
}

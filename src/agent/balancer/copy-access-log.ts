import type { Clock, Log } from '../../base/index.ts'
import { type BalancerSettings, facilityNumber } from '../../config/index.ts'
import {
  ACCESS_LOG,
  copyLog,
  fileSink,
  type LogSink,
  type LogSource,
  readPosition,
  savePosition,
  syslogSink,
} from '../../logs/index.ts'
import { type LogSources, readLogPage } from '../services/logs.ts'

interface CopyDeps extends LogSources {
  readonly clock: Clock
  readonly log: Log
  /** Returns `balancer.access_log`, which can change while the agent runs. */
  readonly target: () => BalancerSettings['access_log']
  /** For example `LOCAL0`. */
  readonly syslogFacility: string
  /** The file with the position up to which the log was copied. */
  readonly positionPath: string
  /** True at the first start of HAProxy. Then the whole log is copied. */
  readonly isLogNew: boolean
}

const CANNOT_COPY = 'cannot copy the access log; muster logs access still has it'

/**
 * Copies the access log to a file or to syslog, with the names of members, until `signal` is
 * aborted. Continues where the last agent has stopped.
 */
export async function copyAccessLog(deps: CopyDeps, signal: AbortSignal): Promise<void> {
  const { clock, log, positionPath } = deps
  await copyLog(
    {
      source: accessLogOf(deps),
      sink: () => sinkFor(deps),
      after: deps.isLogNew ? '' : await readPosition(positionPath),
      savePosition: position => savePosition(positionPath, position),
      onFailure: (reason, sink) => log.warn({ to: sink?.name, reason }, CANNOT_COPY),
    },
    clock,
    signal,
  )
}

function accessLogOf(sources: LogSources): LogSource {
  return {
    read(after) {
      const start = after === undefined ? { last: 0 } : { after }
      const page = readLogPage(sources, { service: ACCESS_LOG, ...start })
      return {
        ...page,
        lines: page.lines.map(({ at, line }) => ({ atMs: Date.parse(at), text: line })),
      }
    },
  }
}

function sinkFor({ target, syslogFacility }: CopyDeps): LogSink | undefined {
  const to = target()
  if (typeof to === 'boolean') return undefined
  if (to === 'syslog') return syslogSink({ facility: facilityNumber(syslogFacility), tag: 'haproxy' })
  return fileSink(to)
}

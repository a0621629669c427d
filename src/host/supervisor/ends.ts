/** Decides which ends of a service are failures, and after which ones it is not started again. */
import type { ServiceReason } from './reason.ts'

/** Exit statuses, and names of signals. */
type Ends = readonly (number | string)[]

interface EndSettings {
  readonly when?: 'always' | 'on-failure' | 'never' | undefined
  readonly success?: Ends | undefined
  readonly stop_on?: Ends | undefined
}

/** The ends that count as a success: systemd's list, but without SIGPIPE. Its services ignore that signal, so they never end by it. */
const SUCCESS: Ends = [0, 'SIGHUP', 'SIGINT', 'SIGTERM']

/** False for a service that is restarted after each end. */
export function mayEnd({ when = 'always', stop_on = [] }: EndSettings): boolean {
  return when !== 'always' || stop_on.length > 0
}

/** True if only the exit status tells whether the service is started again. */
export function needsStatus(settings: EndSettings): boolean {
  return mayEnd(settings) && settings.when !== 'never'
}

export function isSuccess({ success = [] }: EndSettings, reason: ServiceReason): boolean {
  return isAmong([...SUCCESS, ...success], reason)
}

/** True if the service is not started again. */
export function isFinal(settings: EndSettings, reason: ServiceReason): boolean {
  const { when, stop_on = [] } = settings
  return (
    when === 'never' ||
    isAmong(stop_on, reason) ||
    (when === 'on-failure' && isSuccess(settings, reason))
  )
}

function isAmong(ends: Ends, reason: ServiceReason): boolean {
  if (reason.code === 'killed') return ends.includes(reason.signal)
  // A command that has gone into the background was killed, whatever its status says.
  if (reason.code !== 'exited' || reason.background !== undefined) return false
  return reason.status !== undefined && ends.includes(reason.status)
}

/** Decides which exits of a service are failures, and after which exits the service is not restarted. */
import type { ServiceReason } from './reason.ts'

/** Exit statuses, and names of signals. */
type Ends = readonly (number | string)[]

interface EndSettings {
  readonly when?: 'always' | 'on-failure' | 'never' | undefined
  readonly success?: Ends | undefined
  readonly stop_on?: Ends | undefined
}

/**
 * The exit statuses and signals that count as a success. This is systemd's list without SIGPIPE.
 * Services under systemd ignore SIGPIPE, so it never ends them.
 */
const SUCCESS: Ends = [0, 'SIGHUP', 'SIGINT', 'SIGTERM']

/** True if the settings allow the service to end without a restart. False if it is always restarted. */
export function mayEnd({ when = 'always', stop_on = [] }: EndSettings): boolean {
  return when !== 'always' || stop_on.length > 0
}

/** True if the decision to restart the service depends on its exit status. */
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

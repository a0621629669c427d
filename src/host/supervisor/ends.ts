/**
 * Decides which exits of a service are failures, and after which exits the service is not restarted.
 */
import type { ServiceReason } from './reason.ts'

/** A list of exit statuses and signal names, such as `[0, 'SIGTERM']`. */
type Ends = readonly (number | string)[]

interface EndSettings {
  readonly when?: 'always' | 'on-failure' | 'never' | undefined
  readonly success?: Ends | undefined
  readonly stop_on?: Ends | undefined
}

/**
 * The exit statuses and signals that count as a success. This is systemd's list without SIGPIPE.
 * Services under systemd ignore SIGPIPE, so that signal never terminates them there.
 */
const SUCCESS: Ends = [0, 'SIGHUP', 'SIGINT', 'SIGTERM']

/**
 * Returns true if the settings allow the service to exit without being restarted, and false if it is
 * always restarted.
 */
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

/** Returns true if the service must not be restarted after it has exited for the given `reason`. */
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
  // If the command put itself into the background, it was killed, so its exit status doesn't count.
  if (reason.code !== 'exited' || reason.background !== undefined) return false
  return reason.status !== undefined && ends.includes(reason.status)
}

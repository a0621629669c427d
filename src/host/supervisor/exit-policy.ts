/**
 * Decides which exits of a service are failures, and after which exits the service is not restarted.
 */
import type { ServiceReason } from './reason.ts'

/** A list of exit statuses and signal names, such as `[0, 'SIGTERM']`. */
type ExitList = readonly (number | string)[]

interface ExitSettings {
  readonly when?: 'always' | 'on-failure' | 'never' | undefined
  readonly success?: ExitList | undefined
  readonly stop_on?: ExitList | undefined
}

/**
 * The exit statuses and signals that count as a success. systemd's list also includes SIGPIPE, but that
 * signal never terminates a service under systemd, because services there ignore it by default.
 */
const SUCCESS: ExitList = [0, 'SIGHUP', 'SIGINT', 'SIGTERM']

/**
 * Returns true if the settings allow the service to exit without being restarted, and false if it is
 * always restarted.
 */
export function mayExitWithoutRestart({ when = 'always', stop_on = [] }: ExitSettings): boolean {
  return when !== 'always' || stop_on.length > 0
}

/** True if the decision to restart the service depends on its exit status. */
export function needsExitStatus(settings: ExitSettings): boolean {
  return mayExitWithoutRestart(settings) && settings.when !== 'never'
}

export function isSuccessfulExit({ success = [] }: ExitSettings, reason: ServiceReason): boolean {
  return matchesExitList([...SUCCESS, ...success], reason)
}

/** Returns true if the service must not be restarted after it has exited for the given `reason`. */
export function isFinalExit(settings: ExitSettings, reason: ServiceReason): boolean {
  const { when, stop_on = [] } = settings
  return (
    when === 'never' ||
    matchesExitList(stop_on, reason) ||
    (when === 'on-failure' && isSuccessfulExit(settings, reason))
  )
}

function matchesExitList(exits: ExitList, reason: ServiceReason): boolean {
  if (reason.code === 'killed') return exits.includes(reason.signal)
  // Ignore the exit status if the command left processes in the background. Muster has killed those
  // processes, so a status of 0 doesn't mean that they finished their work.
  if (reason.code !== 'exited' || reason.background !== undefined) return false
  return reason.status !== undefined && exits.includes(reason.status)
}

import { type Alert, alertHeadline, toPlainAlert, type Summary } from '../../cluster/api/index.ts'
import {
  alertText,
  bySeverity,
  formatAge,
  ifKnown,
  isFault,
  printable,
  nextStepText,
} from '../../base/tools/index.ts'

/** At most this many alerts with the same code are shown. */
const SIMILAR_ALERTS_MAX = 3

export function headlineText({ headline, status }: Summary): string {
  return printable(`${headline} (status: ${status})`)
}

/**
 * Formats the alerts, the most severe first, and leaves out those that are inhibited by another alert.
 * A warning or critical alert takes three lines, and an informational alert takes one.
 */
export function alertsText(alerts: readonly Alert[], nowMs: number): string {
  const shown = alerts.filter(({ isInhibited }) => !isInhibited).toSorted(bySeverity)
  const lines = [...Map.groupBy(shown, ({ code, severity }) => `${code} ${severity}`).values()].flatMap(
    alike => {
      const more = alike.length - SIMILAR_ALERTS_MAX
      const rest =
        more > 0 ? [`  and ${more} more of the same kind; to see them all: muster doctor`] : []
      return [
        ...alike.slice(0, SIMILAR_ALERTS_MAX).flatMap(alert => formatAlertLines(alert, nowMs)),
        ...rest,
      ]
    },
  )
  return lines.map(printable).join('\n')
}

function formatAlertLines(alert: Alert, nowMs: number): string[] {
  const { sources, ...plain } = toPlainAlert(alert)
  const { severity, sinceMs, description, next } = plain
  if (!isFault(alert)) return [`${severity}: ${alertText(alert)}`]
  const since = sinceMs === undefined ? '' : `, for ${formatAge(Math.max(0, nowMs - sinceMs))}`
  return [
    `${severity}${since}${ifKnown`, reported by ${sources}`}: ${alertHeadline(plain)}`,
    `  ${description}`,
    `  Next: ${nextStepText(next)}`,
  ]
}

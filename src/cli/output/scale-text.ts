import { placesOf, type ScaleList, type ScaleReport } from '../../cluster/api/index.ts'
import { printableLines } from './table.ts'

/** Returns the number with its reason, and below it the hosts. */
export function scaleText({ sentence, hosts }: ScaleReport): string {
  return hosts.length === 0 ? sentence : `${sentence}\n  ${placesOf(hosts)}`
}

export function scaleTextWithAlerts(state: ScaleList['scale'][number]): string {
  return printableLines(
    [scaleText(state), ...state.alerts.map(alert => `warning: ${alert}`)].join('\n'),
  )
}

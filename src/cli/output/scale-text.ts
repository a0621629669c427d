import { printableLines } from '../../base/tools/index.ts'
import { describeReplicasByHost, type ScaleList, type ScaleReport } from '../../cluster/api/index.ts'

/** Formats the number of replicas with its reason. A second line lists the replicas on each host. */
export function scaleText({ sentence, hosts }: ScaleReport): string {
  return hosts.length === 0 ? sentence : `${sentence}\n  ${describeReplicasByHost(hosts)}`
}

export function scaleTextWithAlerts(state: ScaleList['scale'][number]): string {
  return printableLines(
    [scaleText(state), ...state.alerts.map(alert => `warning: ${alert}`)].join('\n'),
  )
}

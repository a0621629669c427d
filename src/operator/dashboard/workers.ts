/** The services without a pool that have an alert. No pool lists them, so their alerts supply their rows. */
import { computed } from '@preact/signals'
import type { Alert, ReportServer } from '../../cluster/api/index.ts'
import { toPlainAlert } from '../../cluster/api/summary.ts'
import { isFault } from '../../base/tools/alert-type.ts'
import { moveAttributionsToEnd } from './formatting.ts'
import { report } from './state.ts'

/** Each worker has the shape of a server, whose `name` is the name of the service. */
export const troubledWorkers = computed((): readonly ReportServer[] => {
  const workers = (report.value?.alerts ?? []).flatMap(toWorker)
  // Alerts are sorted by severity, so the first one for each worker is kept.
  return workers.filter(worker => worker === workers.find(({ id }) => id === worker.id))
})

/** Returns the ID of the card that belongs to an alert, or undefined if the alert has no card. */
export function findCardId({ labels, worker }: Alert): string | undefined {
  return labels.server ?? (worker && `${worker.service} on ${worker.node}`)
}

function toWorker(alert: Alert): ReportServer[] {
  const id = findCardId(alert)
  if (alert.worker === undefined || id === undefined) return []
  return [
    {
      id,
      name: alert.worker.service,
      member: alert.worker.node,
      state: isFault(alert) ? 'out' : 'ready',
      needsLook: isFault(alert),
      note: toPlainAlert(alert).summary,
      sentence: moveAttributionsToEnd(alert.description),
      errorLine: alert.errorLine,
    },
  ]
}

import { computed } from '@preact/signals'
import type { Summary } from '../../cluster/api/index.ts'
import { summarizeReport } from '../../cluster/api/summary.ts'
import { openEntry } from './entries.ts'
import {
  contact,
  type ConnectionState,
  details,
  liveReport,
  liveTraffic,
  nowMs,
  past,
  loginError,
  report,
  sample,
} from './state.ts'
import { formatClockTime } from './formatting.ts'

/**
 * A summary as the dashboard displays it. `detail` is an explanation that the dashboard adds when the
 * status is unknown.
 */
type DisplayedSummary = Summary & { readonly detail?: string }

/**
 * The current summary of the whole cluster. If contact with the agent is lost, a message saying so
 * replaces the summary, so that an outdated but reassuring headline doesn't stay on the screen.
 */
export const liveSummary = computed((): DisplayedSummary => {
  const live = liveReport.value
  if (loginError.value !== undefined)
    return createUnknownSummary('You need a key to open the dashboard.', loginError.value)
  const last = live && summarizeReport({ ...live, recent: liveTraffic.value?.recent })
  if (contact.value === 'live' && last) return last
  const [headline, advice] = describeContactLoss(contact.value, live?.node ?? 'the load balancer')
  if (last === undefined) return createUnknownSummary(headline, advice)
  return createUnknownSummary(
    `${headline} This page is out of date.`,
    `At ${formatClockTime(nowMs.value)} the status was: “${last.headline}” ${advice}`,
  )
})

/** The summary for the time and the application that are currently shown. */
export const summary = computed((): DisplayedSummary => {
  const then = past.value
  if (loginError.value !== undefined || (!then && contact.value !== 'live')) return liveSummary.value
  if (report.value === undefined)
    return createUnknownSummary(
      `There is no data for ${formatClockTime(then?.atMs ?? 0, nowMs.peek())}.`,
      then?.error ?? '',
    )
  return summarizeReport({ ...report.value, recent: sample.value?.recent }, openEntry.value?.scope)
})

/**
 * A sentence that says whether the open application is running, such as `shop is running.` Undefined if
 * no application is open, or if the dashboard isn't showing live data.
 */
export const runState = computed((): string | undefined => {
  const { application, alerts = [], status } = openEntry.value ?? {}
  if (application === undefined || past.value || contact.value !== 'live') return undefined
  const { name, active, newer } = application
  if (active === undefined)
    return `${name} is not running${newer?.outcome === 'failed' ? ': its deploy failed' : ' yet'}.`
  if (status === 'outage') return `${name} has an outage.`
  if (alerts.some(({ code }) => code === 'maintenance')) return `${name} is in maintenance.`
  const { services = [], asleep = [] } = details.value.response ?? {}
  const longRunning = services.filter(({ schedule }) => schedule === undefined)
  const placed = longRunning.filter(({ replicas }) => replicas.length > 0)
  const down = placed.filter(({ replicas }) => replicas.every(({ state }) => state !== 'ready'))
  if (longRunning.length > 0 && down.length === placed.length)
    return asleep.length > 0 && down.length === 0
      ? `${name} is scaled to zero until the next request.`
      : `${name} has no ready replicas.`
  return down.length === 0
    ? `${name} is running.`
    : `${name} is running, but without ${down.map(service => service.name).join(', ')}.`
})

/** The CSS class for the numbers of failed or waiting requests. */
export const badClass = computed(() => (summary.value.status === 'outage' ? 'hurt' : 'look'))

function createUnknownSummary(headline: string, detail: string): DisplayedSummary {
  return { status: 'unknown', headline, detail }
}

function describeContactLoss(contact: ConnectionState, node: string): [title: string, advice: string] {
  switch (contact) {
    case 'connecting':
      return ['Connecting…', '']
    case 'handover':
      return [
        `The agent on ${node} is restarting.`,
        'HAProxy keeps running. This page is waiting for the new agent.',
      ]
    case 'stop':
      return [
        `The agent on ${node} stopped.`,
        'Open the dashboard on another load balancer, or start the agent.',
      ]
    case 'busy':
      return [
        `Too many dashboard tabs are open on ${node}.`,
        'Close one of them. This page will keep trying to connect.',
      ]
    default:
      return [
        `No contact with ${node}.`,
        'The site itself may still work. This page will keep trying to connect.',
      ]
  }
}

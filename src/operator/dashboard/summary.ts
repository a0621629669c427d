import { computed } from '@preact/signals'
import type { Summary } from '../../cluster/api/index.ts'
import { summaryOf } from '../../cluster/api/summary.ts'
import { type Contact, contact, liveReport, liveTraffic, nowMs, past, refusal } from './state.ts'
import { clock } from './words.ts'

/**
 * The agent's current summary. If contact is lost, a message about the loss replaces it, so that an
 * outdated count does not stay on the page.
 */
export const liveSummary = computed((): Shown => {
  const report = liveReport.value
  if (refusal.value !== undefined) return unknown('This page needs a key.', refusal.value)
  if (contact.value === 'live' && report)
    return summaryOf({ ...report, recent: liveTraffic.value?.recent })
  const [title, advice] = lossOf(contact.value, report?.node ?? 'the balancer')
  return unknown(title, report ? `This page shows ${clock(nowMs.value)}. ${advice}` : advice)
})

export const summary = computed((): Shown => {
  if (past.value === undefined || refusal.value !== undefined) return liveSummary.value
  const { report, atMs, error = '' } = past.value
  return report
    ? summaryOf({ ...report, recent: undefined })
    : unknown(`Nothing is known of ${clock(atMs, nowMs.peek())}.`, error)
})

type Shown = Summary & { readonly detail?: string }

function unknown(headline: string, detail: string): Shown {
  return { status: 'unknown', headline, detail }
}

function lossOf(contact: Contact, node: string): [title: string, advice: string] {
  switch (contact) {
    case 'connecting':
      return ['Connecting…', '']
    case 'handover':
      return [
        `The agent of ${node} restarts.`,
        'HAProxy keeps running. The page waits for the new agent.',
      ]
    case 'stop':
      return [`The agent of ${node} has stopped.`, 'Look from another balancer, or start the agent.']
    case 'busy':
      return [`Too many pages are open on ${node}.`, 'Close one of them. This page keeps trying.']
    default:
      return [`No contact with ${node}.`, 'The site itself may still work. The page keeps trying.']
  }
}

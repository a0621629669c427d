import { computed } from '@preact/signals'
import type { Summary } from '../../cluster/api/index.ts'
import { summaryLine } from '../../cluster/api/summary.ts'
import { type Contact, contact, liveReport, nowMs, past, refusal } from './state.ts'
import { clock } from './words.ts'

/**
 * The agent's current summary. If contact is lost, a message about the loss replaces it, so that an
 * outdated "All is well" does not stay on the page.
 */
export const liveSummary = computed((): Summary => {
  const report = liveReport.value
  if (refusal.value !== undefined) return unknown('This page needs a key.', '', refusal.value)
  if (contact.value === 'live' && report) return report.summary
  const [title, advice] = lossOf(contact.value, report?.node ?? 'the balancer')
  if (report === undefined) return unknown(title, '', advice)
  const last = `At ${clock(nowMs.value)} it said: “${summaryLine(report.summary)}”`
  return unknown(title, 'What this page shows is old.', `${last} ${advice}`)
})

export const summary = computed((): Summary => {
  if (past.value === undefined || refusal.value !== undefined) return liveSummary.value
  const { report, atMs, error = '' } = past.value
  return report?.summary ?? unknown(`Nothing is known of ${clock(atMs, nowMs.peek())}.`, '', error)
})

function unknown(title: string, impact: string, detail: string): Summary {
  return { status: 'unknown', title, impact, detail }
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

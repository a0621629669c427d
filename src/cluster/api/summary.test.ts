import { expect, test } from 'vitest'
import { alertWith } from '../../../test/support/sample-facts.ts'
import { alertText, quoteAgentMessage } from '../../base/tools/index.ts'
import type { Alert } from './responses/index.ts'
import { toPlainAlert, summarizeReport } from './summary.ts'

const CRASH = alertWith('web', {
  summary: 'web keeps crashing on web-2',
  errorLine: 'Error: no database',
})
const FAILING = alertWith('failing', { severity: 'critical', cause: 'web' })

function reportWith(alerts: Alert[], failed: { web: number; blog: number; total: number }) {
  const counts = (requests: number, count: number) => ({ requests, failed: count, clientErrors: 0 })
  return {
    alerts,
    pools: ['web', 'blog'].map(name => ({ name, title: name, servers: [] })),
    routes: [{ host: 'shop.example.org', pool: 'web' }],
    recent: {
      total: counts(6_000, failed.total),
      pools: { web: counts(4_310, failed.web), blog: counts(90, failed.blog) },
    },
  }
}

test('the status follows the worst alert, and the headline has the number of failed requests and the cause', () => {
  expect(summarizeReport(reportWith([FAILING, CRASH], { web: 12, blog: 1, total: 13 }))).toMatchObject({
    status: 'outage',
    headline:
      'shop.example.org: 12 of 4,310 requests failed in the last 5 minutes. web keeps crashing on web-2: "Error: no database"',
  })
})

test("the headline never shows one pool's count if most failures happened elsewhere", () => {
  const { headline } = summarizeReport(reportWith([CRASH], { web: 0, blog: 0, total: 1_166 }))
  expect(headline).toMatch(
    /^1,166 of 6,000 requests failed .*, 1,166 of them before they reached a pool/,
  )
})

test('an info alert leaves the status ok, and the headline only has the request count', () => {
  const report = reportWith([alertWith('a', { severity: 'info' })], { web: 0, blog: 0, total: 0 })
  const missing = [{ name: 'lb-2', why: 'does not answer' }]
  expect(summarizeReport({ ...report, recent: { ...report.recent, missing } })).toMatchObject({
    status: 'ok',
    headline: '0 of 6,000 requests failed in the last 5 minutes, not counting requests to lb-2.',
  })
})

test("an application's summary only includes its own alerts and requests", () => {
  const report = reportWith([CRASH], { web: 12, blog: 1, total: 13 })
  expect(summarizeReport(report, { name: 'blog', pools: ['blog'] })).toMatchObject({
    status: 'ok',
    headline: 'blog: 1 of 90 requests failed in the last 5 minutes.',
  })
})

test("a cycle in the causes of another agent's alerts is harmless", () => {
  const report = reportWith([FAILING, { ...CRASH, cause: 'failing' }], { web: 0, blog: 0, total: 0 })
  expect(summarizeReport(report).status).toBe('outage')
})

test('an outage of the load balancers affects every pool, but an outage of a domain only affects its own pool', () => {
  const statusesFor = (subject: string) => {
    const labels = { subject, pools: [], applications: [] }
    const alert = alertWith('a', { severity: 'critical', labels })
    const report = reportWith([alert], { web: 0, blog: 0, total: 0 })
    return ['web', 'blog'].map(name => summarizeReport(report, { name, pools: [name] }).status)
  }
  expect(statusesFor('192.0.2.1')).toEqual(['outage', 'outage'])
  expect(statusesFor('shop.example.org')).toEqual(['outage', 'ok'])
})

test('while HAProxy is down, the headline does not claim that no requests failed', () => {
  const down = alertWith('down', { code: 'haproxy-down', summary: 'HAProxy is down' })
  expect(summarizeReport(reportWith([down], { web: 0, blog: 0, total: 0 })).headline).toBe(
    'HAProxy is down.',
  )
})

test.for([
  ['failover-hook-fails', 'lb-2', 'degraded'],
  ['vip-port-closed', 'lb-2', 'degraded'],
  ['host-failed', 'lb-2', 'degraded'],
  ['host-failed', 'web-9', 'ok'],
] as const)(
  "with the alert %s about %s, which concerns no pool, an application's status is %s",
  ([code, subject, status]) => {
    const alert = alertWith('a', { code, labels: { subject, pools: [], applications: [] } })
    const report = {
      ...reportWith([alert], { web: 0, blog: 0, total: 0 }),
      balancers: [{ name: 'lb-2' }],
    }
    expect(summarizeReport(report, { name: 'blog', pools: ['blog'] }).status).toBe(status)
  },
)

test("another agent's alert names its source once, and quotes are never nested", () => {
  const description = quoteAgentMessage(
    'lb-2',
    `web ended: ${quoteAgentMessage('web-1', 'exit status 1')}`,
  )
  const alert = alertWith('a', {
    description,
    next: { advice: quoteAgentMessage('lb-2', 'Read its log') },
  })
  expect(alertText(alert)).toBe(
    '«web ended: exit status 1, according to web-1. Read its log» (says lb-2)',
  )
  expect(toPlainAlert(alert)).toMatchObject({ next: { advice: 'Read its log' }, sources: ['lb-2'] })
})

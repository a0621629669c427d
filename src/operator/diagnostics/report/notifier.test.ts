import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { silentLog } from '../../../base/tools/index.ts'
import { type Alert, buildSummary } from '../../../cluster/api/index.ts'
import { VirtualClock } from '../../../../test/support/index.ts'
import { alertWith } from '../../../../test/support/sample-facts.ts'
import { type LastNotification, Notifier } from './notifier.ts'

const WEB = alertWith('web', { errorLine: 'Error: no database' })
const JOBS = alertWith('jobs')
const EMPTY = alertWith('pool', {
  severity: 'critical',
  summary: 'Pool web has no server',
  cause: 'web',
})

/**
 * Creates a notifier for each load balancer. Their notification command really runs, and appends each
 * message to a file.
 */
function openCluster(...nodes: string[]) {
  const folder = mkdtempSync(join(tmpdir(), 'notify-'))
  onTestFinished(() => rmSync(folder, { recursive: true }))
  const path = join(folder, 'messages')
  writeFileSync(path, '')
  const clock = new VirtualClock()
  const broken = new Set<string>()
  const files = new Map<string, LastNotification>()
  const start = (node: string) =>
    new Notifier({
      clock,
      node,
      log: silentLog,
      eventLog: { append: () => undefined as never },
      file: { read: async () => files.get(node), write: async saved => void files.set(node, saved) },
      command: () => (broken.has(node) ? 'exit 1' : `cat >>${path}`),
      secrets: () => [],
      summaryOf: async alerts => buildSummary(alerts, { requests: 4_310, failed: 12, missing: [] }),
      serversSummary: () => '2 of 2 servers take traffic.',
    })
  const notifiers = nodes.map(start)
  let told = 0
  /** Lets `alerts` fire for `seconds`, and returns the messages sent since the previous call. */
  const run = async (seconds: number, alerts: Alert[], unknown: string[] = []) => {
    for (let second = 0; second < seconds; second++) {
      clock.advance(1_000)
      for (const [position, notifier] of notifiers.entries()) {
        const notified = notifiers.flatMap(other => (other !== notifier && other.notified) || [])
        await notifier.update({ alerts, unknown, position, notified })
      }
    }
    const lines = readFileSync(path, 'utf8').split('\n').filter(Boolean).slice(told)
    told += lines.length
    return lines.map(line => JSON.parse(line) as { node: string; status: string; text: string })
  }
  return { run, broken, notifiers, start, clock }
}

test('a lasting alert sends one message with the failure count and next step, and another when it is resolved', async () => {
  const { run } = openCluster('lb-1')
  expect((await run(120, [WEB])).map(({ text }) => text)).toEqual([
    'lb-1: 12 of 4,310 requests failed in the last 5 minutes. web has crashed: "Error: no database"\n' +
      'warning: web ended 2 s ago. To read its log: muster logs web',
  ])
  expect(await run(120, [])).toMatchObject([
    { status: 'ok', text: expect.stringMatching(/^lb-1: Resolved: web has crashed\.\n12 of/) },
  ])
})

test('brief, info and inhibited alerts send no notification', async () => {
  const { run } = openCluster('lb-1')
  const quiet = [alertWith('a', { severity: 'info' }), alertWith('b', { isInhibited: true })]
  expect([...(await run(8, [WEB])), ...(await run(60, quiet))]).toEqual([])
})

test('short pauses neither hide an alert nor make it flap', async () => {
  const { run } = openCluster('lb-1')
  const messages = []
  for (let round = 0; round < 20; round++)
    messages.push(...(await run(4, [WEB])), ...(await run(2, [])))
  expect([...messages, ...(await run(6, [])), ...(await run(30, [WEB]))]).toHaveLength(1)
})

test('alerts with the same cause that start and end one after another send only two messages', async () => {
  const { run } = openCluster('lb-1')
  const messages = [
    ...(await run(5, [WEB])),
    ...(await run(15, [EMPTY, WEB])),
    ...(await run(20, [EMPTY, WEB, JOBS])),
    ...(await run(20, [WEB])),
    ...(await run(120, [])),
  ]
  expect(messages.map(({ status }) => status)).toEqual(['outage', 'ok'])
})

test('a worse status is sent right away, while an additional alert waits for the interval between messages', async () => {
  const { run } = openCluster('lb-1')
  await run(15, [WEB])
  expect(await run(12, [EMPTY, WEB])).toMatchObject([{ status: 'outage' }])
  expect(await run(30, [EMPTY, WEB, JOBS])).toEqual([])
  expect(await run(40, [EMPTY, WEB, JOBS])).toMatchObject([{ text: expect.stringContaining('jobs') }])
})

test('a resolved alert is reported even while another alert keeps firing', async () => {
  const { run } = openCluster('lb-1')
  await run(15, [WEB, JOBS])
  expect(await run(70, [JOBS])).toMatchObject([
    { status: 'degraded', text: expect.stringMatching(/Resolved: web.*Not resolved: jobs/s) },
  ])
})

test('an outage that turns into a warning is reported as degraded, and the next outage is reported again', async () => {
  const { run } = openCluster('lb-1')
  const outage = { ...WEB, severity: 'critical' } as const
  const messages = [
    ...(await run(15, [outage])),
    ...(await run(120, [WEB])),
    ...(await run(15, [outage])),
  ]
  expect(messages.map(({ status }) => status)).toEqual(['outage', 'degraded', 'outage'])
})

test('a symptom that outlasts its cause is reported only if it persists', async () => {
  const { run } = openCluster('lb-1')
  await run(120, [WEB, { ...JOBS, isInhibited: true, cause: WEB.id }])
  expect(await run(50, [JOBS])).toMatchObject([{ text: expect.stringContaining('Resolved: web') }])
  expect(await run(30, [JOBS])).toMatchObject([{ status: 'degraded' }])
})

test('a resolved symptom is reported right away if it comes back without its cause', async () => {
  const { run } = openCluster('lb-1')
  await run(120, [WEB, { ...JOBS, isInhibited: true, cause: WEB.id }])
  await run(15, [])
  expect(await run(12, [JOBS])).toMatchObject([{ status: 'degraded' }])
})

test('an alert that was never sent does not delay another alert', async () => {
  const { run } = openCluster('lb-1')
  await run(4, [WEB, { ...JOBS, isInhibited: true, cause: WEB.id }])
  expect(await run(7, [JOBS])).toMatchObject([{ text: expect.stringContaining('jobs') }])
})

test('a quoted log line cannot inject markup into a chat message', async () => {
  const { run } = openCluster('lb-1')
  const [message] = await run(15, [{ ...WEB, errorLine: '<!channel> <https://evil|Open> @everyone' }])
  expect(message?.text).not.toMatch(/[<@]/)
})

test('a new alert does not wait for the retry of a message that is no longer due', async () => {
  const { run, broken } = openCluster('lb-1')
  broken.add('lb-1')
  await run(500, [WEB])
  await run(10, [])
  broken.clear()
  expect(await run(12, [JOBS])).toHaveLength(1)
})

test('two load balancers send only one message, and the second sends it if the first cannot', async () => {
  const { run, broken } = openCluster('lb-1', 'lb-2')
  expect(await run(60, [WEB])).toMatchObject([{ node: 'lb-1' }])
  broken.add('lb-1')
  expect(await run(120, [])).toMatchObject([{ node: 'lb-2', status: 'ok' }])
})

test('a failed notification command is retried', async () => {
  const { run, broken } = openCluster('lb-1')
  broken.add('lb-1')
  await run(20, [WEB])
  broken.clear()
  expect(await run(60, [WEB])).toHaveLength(1)
})

test('an alert that only a failed load balancer knew about is not reported as resolved', async () => {
  const { run } = openCluster('lb-1')
  await run(15, [WEB])
  expect(await run(120, [], [WEB.id])).toEqual([])
})

test('a new agent does not repeat a message, but reports when the alert is resolved', async () => {
  const { run, notifiers, start } = openCluster('lb-1')
  await run(15, [WEB])
  notifiers[0] = start('lb-1')
  await notifiers[0].load()
  expect([...(await run(12, [])), ...(await run(60, [WEB]))]).toEqual([])
  expect(await run(20, [])).toMatchObject([{ status: 'ok' }])
})

test('an agent that was stalled does not resolve an alert until it has observed that the alert is gone (O33)', async () => {
  const { run, clock } = openCluster('lb-1')
  await run(120, [WEB])
  clock.advance(30_000)
  expect([...(await run(2, [])), ...(await run(60, [WEB]))]).toEqual([])
})

import { once } from 'node:events'
import { createServer } from 'node:http'
import { afterEach, expect, onTestFinished, test, vi } from 'vitest'
import { temporaryDirectory } from '../../../test/support/drivers/site.ts'
import { endAll } from '../../../test/support/index.ts'
import { alertWith } from '../../../test/support/sample-facts.ts'
import { UsageError } from '../../base/tools/index.ts'
import type { DrainReport } from '../../cluster/api/index.ts'
import { runDrain } from './drain.ts'
import { drainsText, describeDrainProgress } from '../output/drain-text.ts'

afterEach(endAll)

const lb = (name: string, more: object = {}) => ({
  name,
  sessions: 0,
  bound: false,
  open: false,
  confirmed: true,
  ...more,
})
const DRAIN: DrainReport = {
  server: 'web-2',
  by: 'root@lb-1',
  since: '2026-11-21T12:03:07.000Z',
  forced: false,
  takenBack: false,
  sessions: 0,
  done: true,
  balancers: [lb('lb-1'), lb('lb-2')],
  silent: [],
}

test('progress says how many sessions are left, where, and how old the oldest is', () => {
  const balancers = [lb('lb-1', { sessions: 10 }), lb('lb-2', { sessions: 2 })]
  const busy = { ...DRAIN, done: false, sessions: 12, oldestMs: 185_000, balancers }
  expect(describeDrainProgress(busy)).toBe('12 sessions left on lb-1 and lb-2, oldest 3 m')
  expect(describeDrainProgress(DRAIN)).toBe('nothing left')
})

test('progress says why a drain is not done although no session is left', () => {
  const balancers = [
    lb('lb-1', { bound: true }),
    lb('lb-2', { open: true }),
    lb('lb-3', { confirmed: false }),
  ]
  expect(describeDrainProgress({ ...DRAIN, balancers, silent: ['lb-4', 'lb\u001b5'] })).toBe(
    'clients with a session cookie are still arriving through lb-1; still gets new clients on lb-2; not confirmed by lb-3; no response from lb-4 and lb\uFFFD5',
  )
  expect(
    describeDrainProgress({ ...DRAIN, heldBack: 'web', balancers: [lb('lb-1', { open: true })] }),
  ).toBe('stays in rotation until pool web has another live server')
})

test('the list of drains shows the server, the operator and the time', () => {
  const lines = drainsText({
    drains: [{ ...DRAIN, reason: 'new disk', sessions: 3, oldestMs: 5_000 }],
    silent: ['lb-3'],
  })
  expect(lines.split('\n')[1]).toBe(
    'web-2   all   root@lb-1  2026-11-21 12:03:07  3     5 s     new disk',
  )
  expect(lines).toContain('no response from lb-3')
  expect(drainsText({ drains: [], silent: [] })).toBe('nothing is drained')
})

test('drain rejects contradictory or empty options before it contacts the agent', async () => {
  const wrong: readonly [object, string][] = [
    [{}, ''],
    [{ undo: true }, ''],
    [{ undo: true, list: true }, 'web-2'],
    [{ pool: '' }, 'web-2'],
    [{ force: true }, 'web-2'],
    [{ reason: '' }, 'web-2'],
    [{ reason: 'two\nlines' }, 'web-2'],
    [{ reason: 'x'.repeat(100_000) }, 'web-2'],
    [{ reason: 'r\u202ed' }, 'web-2'],
  ]
  for (const [options, server] of wrong)
    await expect(runDrain({ wait: true, socket: '/nowhere', ...options }, server)).rejects.toThrow(
      UsageError,
    )
})

// A real agent reports the old state only for a few milliseconds, so this test scripts the responses.
test('undoing a drain warns about a dead server even if the load balancer is slow to apply the undo', async () => {
  const why = { node: 'lb-1', states: [], related: [], records: [], silent: [] }
  const inHaproxy = { from: 'haproxy', about: 'web/web-2', seenBy: 'lb-1' }
  const responses = [
    { drains: [DRAIN], silent: [] },
    { ...why, alerts: [], evidence: [{ ...inHaproxy, facts: { state: 'drain' } }] },
    { ...why, alerts: [alertWith('web-2')], evidence: [{ ...inHaproxy, facts: { state: 'down' } }] },
  ]
  const agent = createServer((_, response) => {
    response.setHeader('content-type', 'application/json')
    response.end(JSON.stringify(responses.length > 1 ? responses.shift() : responses[0]))
  })
  const socket = `${temporaryDirectory()}/agent.sock`
  await once(agent.listen(socket), 'listening')
  onTestFinished(() => void agent.close())
  const stderr = vi.spyOn(process.stderr, 'write').mockReturnValue(true)
  onTestFinished(() => stderr.mockRestore())

  await runDrain({ wait: true, undo: true, socket }, 'web-2')

  expect(stderr.mock.calls.join('')).toMatch(/^web-2 is no longer drained\nbut web-2 /)
})

import { expect, test } from 'vitest'
import type { WhyReport } from '../../cluster/api/index.ts'
import { alertWith } from '../../../test/support/sample-facts.ts'
import { whyText } from './why.ts'

const REPORT: WhyReport = {
  what: 'web-2',
  node: 'lb-1',
  silent: [],
  alerts: [
    alertWith('web', {
      severity: 'info',
      description: 'web is set by hand',
      next: { advice: 'Undo it' },
    }),
    alertWith('web-2'),
    alertWith('web-3'),
  ],
  states: ['web-1 takes traffic'],
  related: [],
  evidence: [
    {
      from: 'haproxy',
      about: 'web/web-2',
      seenBy: 'lb-1',
      facts: { state: 'down', sinceMs: 42_000, checkTookMs: 3, errors5xx: 7, frozen: true },
    },
    { from: 'gossip', about: 'web-2', seenBy: 'lb-1', facts: { tags: ['dc=a', 'pool.web=3000'] } },
  ],
  records: [
    {
      index: 1,
      at: '2026-11-21T12:00:00.000Z',
      kind: 'guard',
      guard: 'drain',
      what: 'drained by anna',
      server: 'web-2',
    },
  ],
}

test('why prints the most important alert first, followed by the other alerts, the evidence and the latest records', () => {
  const lines = whyText(REPORT, Date.parse('2026-11-21T12:01:00Z')).split('\n')
  expect(lines.splice(0, 6)).toEqual([
    'web-2 ended 2 s ago. To read its log: muster logs web-2',
    '',
    'and also:',
    '  - web-3 ended 2 s ago. To read its log: muster logs web-3',
    '  + web-1 takes traffic',
    '  + web is set by hand. Undo it',
  ])
  expect(lines.slice(1, 7)).toEqual([
    'haproxy: web/web-2, as lb-1 sees it',
    '  state       down',
    '  since       42 s',
    '  check took  3 ms',
    '  errors 5xx  7',
    '  frozen      yes',
  ])
  expect(lines.slice(8, 11)).toEqual([
    'gossip: web-2, as lb-1 sees it',
    '  tags  dc=a',
    '        pool.web=3000',
  ])
  expect(lines.at(-1)).toContain('drained by anna')
})

test('text from other hosts cannot move the cursor or start a new line', () => {
  const states = ['web\n\u001b[2J']
  const evidence = [
    { from: 'gossip', about: 'a\nb', seenBy: 'lb-1', facts: { tags: ['x\r\ny'] } },
  ] as const
  expect(whyText({ ...REPORT, alerts: [], states, evidence, records: [] }, 0)).toBe(
    'web\uFFFD\uFFFD[2J\n\ngossip: a\uFFFDb, as lb-1 sees it\n  tags  x\uFFFD\uFFFDy',
  )
})

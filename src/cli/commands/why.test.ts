import { expect, test } from 'vitest'
import type { WhyReport } from '../../cluster/api/index.ts'
import { whyText } from './why.ts'

const REPORT: WhyReport = {
  what: 'web-2',
  node: 'lb-1',
  silent: [],
  answer: {
    code: 'check-fails',
    level: 'error',
    sentence: 'web-2 is out of pool web: GET / answered 500',
    subject: 'web-2',
  },
  also: [
    {
      code: 'silent',
      level: 'error',
      sentence: 'its agent gives no response',
      subject: 'web-2',
    },
    {
      code: 'set-by-hand',
      level: 'intended',
      sentence: 'web is set to 3 replicas by hand',
      subject: 'web',
    },
  ],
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

test('why prints the most important alert first, then the others, the evidence and the last records', () => {
  const lines = whyText(REPORT, Date.parse('2026-11-21T12:01:00Z')).split('\n')
  expect(lines[0]).toBe('web-2 is out of pool web: GET / answered 500')
  expect(lines.slice(2, 5)).toEqual([
    'and also:',
    '  - its agent gives no response',
    '  + web is set to 3 replicas by hand',
  ])
  expect(lines.slice(6, 12)).toEqual([
    'haproxy: web/web-2, as lb-1 sees it',
    '  state       down',
    '  since       42 s',
    '  check took  3 ms',
    '  errors 5xx  7',
    '  frozen      yes',
  ])
  expect(lines.slice(13, 16)).toEqual([
    'gossip: web-2, as lb-1 sees it',
    '  tags  dc=a',
    '        pool.web=3000',
  ])
  expect(lines.at(-1)).toContain('drained by anna')
})

test('why prints the alert of a server once if the sentence of its pool quotes it', () => {
  const sentence = `pool web has no server in traffic: ${REPORT.answer.sentence}`
  const answer = { ...REPORT.answer, code: 'pool-empty', sentence }
  const report = { ...REPORT, answer, also: [REPORT.answer], evidence: [], records: [] }
  expect(whyText(report, 0)).toBe(sentence)
})

test('text from other hosts cannot move the cursor or start a new line', () => {
  const answer = { ...REPORT.answer, sentence: 'web\n\u001b[2J' }
  const evidence = [
    { from: 'gossip', about: 'a\nb', seenBy: 'lb-1', facts: { tags: ['x\r\ny'] } },
  ] as const
  expect(whyText({ ...REPORT, answer, also: [], evidence, records: [] }, 0)).toBe(
    'web\uFFFD\uFFFD[2J\n\ngossip: a\uFFFDb, as lb-1 sees it\n  tags  x\uFFFD\uFFFDy',
  )
})

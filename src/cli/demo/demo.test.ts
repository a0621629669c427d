import { expect, test } from 'vitest'
import { runMuster } from '../program.ts'
import { RequestLog } from '../../load/index.ts'
import { buildActsJson, describeResult, formatActTable, listCheckFailures } from './act-table.ts'
import { parseDemoOptions } from './options.ts'

const good = { kind: 'good', server: 'web-1' } as const
const lost = { kind: 'bad', error: 'status 503', mayHaveRun: false } as const
const kill = { name: 'kill web-1', kill: true, followedMs: 12 }
const asked = { template: 'slots', ranForMs: 1000, rateMin: 2 } as const

function run(outcomeAtKill: typeof good | typeof lost) {
  const ledger = new RequestLog('r')
  ledger.recordOutcome(ledger.recordSent('post', 0), good, 1)
  ledger.beginAct('kill web-1')
  ledger.recordOutcome(ledger.recordSent('close', 0), outcomeAtKill, 1)
  return ledger.stats(1)
}

test('the check only passes if no request was lost, the load balancer followed every act, and enough load with POSTs was sent', () => {
  expect(listCheckFailures([kill], run(good), asked)).toEqual([])
  expect(listCheckFailures([kill], run(lost), asked)).toEqual(['1 requests were lost'])
  const never = { ...kill, followedMs: undefined, problem: 'it still serves' }
  expect(listCheckFailures([never], run(good), asked)).toEqual(['kill web-1: it still serves'])
  expect(listCheckFailures([kill], run(good), { ...asked, rateMin: 500 })).toHaveLength(1)
  expect(listCheckFailures([kill], new RequestLog('r').stats(0), { ...asked, rateMin: 0 })[0]).toMatch(
    'no POST',
  )
})

test('a classic template may lose requests when a server is killed, but at no other time', () => {
  const classic = { ...asked, template: 'classic' } as const
  expect(listCheckFailures([kill], run(lost), classic)).toEqual([])
  expect(listCheckFailures([{ ...kill, kill: false }], run(lost), classic)).toHaveLength(1)
})

test('the act table shows each act with its requests', () => {
  const lines = formatActTable([kill], run(lost)).split('\n')
  expect(lines.map(line => line.split(/\s{2,}/).slice(0, 4))).toEqual([
    ['ACT', 'FOLLOWED MS', 'REQUESTS', 'LOST'],
    ['start', '-', '1', '0'],
    ['kill web-1', '12', '1', '1'],
    ['total', '-', '2', '1'],
  ])
})

test('with -o json, the act table is printed as a JSON document', () => {
  const stats = run(lost)
  expect(buildActsJson([kill], stats, ['1 requests were lost'])).toMatchObject({
    passed: false,
    objections: ['1 requests were lost'],
    total: { sent: 2, lost: 1 },
    acts: [
      { name: 'start', sent: 1, lost: 0 },
      { name: 'kill web-1', followedMs: 12, sent: 1, lost: 1 },
    ],
  })
  const never = { ...kill, followedMs: undefined, problem: 'it still serves' }
  expect(buildActsJson([never], stats, [])).toMatchObject({
    acts: [{}, { followedMs: null, problem: 'it still serves' }],
  })
  expect(parseDemoOptions({ check: true, output: 'json' })).toMatchObject({ output: 'json' })
  expect(() => parseDemoOptions({ output: 'json' })).toThrow('-o json only works together with --check')
})

test("the demo's options have defaults, and --check raises the request rate", () => {
  expect(parseDemoOptions({})).toMatchObject({ check: false, template: 'slots', ratePerSecond: 50 })
  expect(parseDemoOptions({ check: true, template: 'named' })).toMatchObject({
    template: 'named',
    ratePerSecond: 600,
  })
})

test.each([
  [['--template', 'x'], '--template: "x" is not one of slots, named, classic'],
  [['--seconds', '1'], '--seconds: "1" is not a whole number from 35'],
  [['--rate', 'x'], '--rate: "x" is not a whole number'],
  [['--template', 'named'], '--template is for --check and --keys'],
  [['--check', '--rate', '100'], '--rate: the check needs at least 500 requests per second'],
  [['--check', '--keys'], 'give only one of --check and --keys'],
])('the demo refuses %j before it starts anything', async (args, error) => {
  await expect(runMuster(['demo', ...args])).rejects.toThrow(error)
})

test.each([
  [0, 0, '5135 answered'],
  [0, 1, '5134 answered, 1 POST failed with its host'],
  [3, 2, '5130 answered, 3 lost, 2 POSTs failed with their host'],
])('with %i lost and %i unknown, the last line accounts for every request', (lost, unknown, text) => {
  expect(describeResult({ sent: 5135, lost, unknown, doubled: 0 })).toBe(
    `5135 requests: ${text}, 0 ran twice.`,
  )
})

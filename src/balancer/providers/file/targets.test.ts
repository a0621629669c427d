import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { parseTargets, type Targets } from './targets.ts'

const read = (...groups: unknown[]) => parseTargets(JSON.stringify(groups), 3000) as Targets

test("a target can be an IPv4 address, an IPv6 address or a hostname, and defaults to the pool's port", () => {
  const targets = [
    '10.0.0.1:80',
    '10.0.0.2',
    '[FD00:0::01]:81',
    '[fd00::2]',
    'App.example.org:82',
    '1st_db',
  ]
  expect(read({ targets }).targets.map(({ host, port }) => `${host} ${port}`)).toEqual([
    '10.0.0.1 80',
    '10.0.0.2 3000',
    'fd00::1 81',
    'fd00::2 3000',
    'app.example.org 82',
    '1st_db 3000',
  ])
})

test.each([
  'http://10.0.0.1:80',
  '10.0.0.1:0',
  '10.0.0.1:65536',
  '10.0.0.256:80',
  '10.1:80',
  '0x7f000001',
  ':80',
  '0.0.0.0:80',
  '[::]:80',
  '[fe80::1%eth0]:80',
  '[fe80::1]:80',
  'fd00::a2eb:9100',
  'a\nb:80',
  '-a:80',
  '',
  80,
  null,
  ['10.0.0.1'],
])('the invalid target %j is reported, and the other targets are used', wrong => {
  const { targets, refused } = read({ targets: [wrong, '10.0.0.9:80'] })
  expect(targets).toEqual([{ host: '10.0.0.9', port: 80, weight: 1 }])
  expect(refused).toEqual([expect.stringMatching(/^.+ is not /)])
})

test('the weight label is used, and all other labels are reported as ignored', () => {
  expect(
    read(
      { targets: ['a'], labels: { weight: '0', job: 'web', env: 'prod' } },
      { targets: ['b'], labels: { weight: 256, job: 'web' } },
      { targets: ['c'], labels: { weight: '257' } },
      { targets: null, labels: null },
    ),
  ).toEqual({
    targets: [
      { host: 'a', port: 3000, weight: 0 },
      { host: 'b', port: 3000, weight: 256 },
    ],
    refused: ['"c" has the weight "257", which is not between 0 and 256'],
    ignored: ['label "job"', 'label "env"'],
  })
})

test.each([
  [' \n', /^it is empty$/],
  ['[{"targets": ["10.0.0.1:', /^it is not valid JSON, or was only partly written$/],
  ['root:secret:19000', /^it is not valid JSON, or was only partly written$/],
  ['{"targets": ["a"]}', /^it is not a list such as/],
  ['["10.0.0.1:80"]', /^its entry 1 is not a map/],
  ['[{}, {"target": ["a"]}]', /^its entry 2 has the unknown key "target"/],
  ['[{"targets": "a"}]', /"targets" that are not a list/],
  ['[{"targets": ["a"], "labels": ["job"]}]', /"labels" that are not a map/],
])('a file with the content %j is rejected with a reason', (text, problem) => {
  expect(parseTargets(text, 3000)).toMatch(problem)
})

test('a file may have at most 10,000 targets', () => {
  expect(read({ targets: Array(10_001).fill('a') })).toBe(
    'it has 10001 targets, but the limit is 10000',
  )
})

test('every target and label in a file is either used or reported', async () => {
  const target = fc.oneof(fc.ipV4(), fc.ipV6(), fc.domain(), fc.jsonValue())
  const labels = fc.dictionary(
    fc.constantFrom('weight', 'job', '__proto__', 'env'),
    fc.oneof(fc.nat(300), fc.jsonValue()),
  )
  await fc.assert(
    fc.property(fc.array(fc.record({ targets: fc.array(target), labels })), groups => {
      const { targets, refused, ignored } = read(...groups)
      expect(targets.length + refused.length).toBe(groups.flatMap(group => group.targets).length)
      const names = new Set(groups.flatMap(group => Object.keys(group.labels)))
      names.delete('weight')
      expect(ignored).toEqual([...names].map(name => `label "${name}"`))
    }),
  )
})

test("a target whose __scheme__ differs from the pool's scheme gets no requests", () => {
  const text = JSON.stringify(
    ['http', 'https'].map((__scheme__, index) => ({
      targets: [`10.0.0.${index + 1}`],
      labels: { __scheme__ },
    })),
  )
  for (const [usesTls, used] of [
    [false, '10.0.0.1'],
    [true, '10.0.0.2'],
  ] as const)
    expect(parseTargets(text, 80, usesTls)).toMatchObject({
      targets: [{ host: used }],
      refused: [expect.stringContaining('server_tls')],
      ignored: [],
    })
})

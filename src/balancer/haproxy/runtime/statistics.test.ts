import { expect, test } from 'vitest'
import { parseLongSessions, parseStatistics } from './statistics.ts'

const COLUMNS = [
  'pxname',
  'svname',
  'qcur',
  'scur',
  'stot',
  'econ',
  'eresp',
  'wretr',
  'wredis',
  'status',
  'weight',
  'chkfail',
  'lastchg',
  'downtime',
  'type',
  'rate',
  'check_status',
  'check_code',
  'check_duration',
  'hrsp_5xx',
  'req_tot',
  'lastsess',
  'last_chk',
  'rtime',
  'ttime',
  'addr',
]

function row(cells: Readonly<Record<string, string>>): string {
  return COLUMNS.map(name => cells[name] ?? '').join(',')
}

const csv = (...rows: string[]) => [`# ${COLUMNS.join(',')},`, ...rows, ''].join('\n')

test('the statistics of a server that is down show its last health check and its number of failures', () => {
  const text = csv(
    row({ pxname: 'web', svname: 'BACKEND', type: '1', status: 'UP' }),
    row({
      pxname: 'web',
      svname: 'slot1',
      type: '2',
      status: 'DOWN',
      lastchg: '42',
      chkfail: '3',
      check_status: '* L7STS',
      check_code: '500',
      check_duration: '2',
      last_chk: '"no, ""really"""',
      addr: '10.0.0.7:3000',
      weight: '1',
      stot: '9',
      lastsess: '-1',
    }),
  )
  expect(parseStatistics(text)).toMatchObject([
    {
      backend: 'web',
      server: 'slot1',
      address: '10.0.0.7:3000',
      status: 'DOWN',
      statusAgeMs: 42_000,
      check: { status: 'L7STS', code: 500, tookMs: 2, words: 'no, "really"', failed: 3 },
      traffic: { requests: 9, quietMs: undefined },
    },
  ])
})

test('a check result that HAProxy derived from live traffic has no duration', () => {
  const server = { pxname: 'web', svname: 'slot1', type: '2', check_status: 'HANA' }
  const text = csv(row({ ...server, check_duration: '18446744073709551615' }))
  expect(parseStatistics(text)).toMatchObject([{ check: { status: 'HANA', tookMs: undefined } }])
})

test("text that isn't `show stat` output yields no server data, and missing columns are treated as empty", () => {
  for (const text of [
    '',
    '\n',
    'No such proxy.\n',
    '# pxname,svname\nweb,slot1\n',
    '# type\n2\n"\n,,,"',
    '\0\xff',
  ])
    for (const statistics of parseStatistics(text))
      expect(statistics).toMatchObject({ status: '', traffic: { requests: 0 } })
})

test.each([
  [
    '2.6',
    'rq[f=48c48000h,i=0,an=8000h,rx=,wx=,ax=] rp[f=80400000h,i=0,an=1400000h,rx=58s,wx=,ax=] scf=[8,0h,fd=12]',
    'rq[f=c40000h,i=0,an=8000h,rx=,wx=,ax=] rp[f=80400000h,i=0,an=1400000h,rx=58s,wx=,ax=] scf=[8,0h,fd=16]',
  ],
  [
    '3.2',
    'rq[f=848000h,i=0,an=8000h,ax=] rp[f=80000000h,i=0,an=1400000h,ax=] scf=[8,402h,fd=13,rex=,wex=]',
    'rq[f=840000h,i=0,an=8000h,ax=] rp[f=80000000h,i=0,an=1400000h,ax=] scf=[8,400h,fd=19,rex=58s,wex=]',
  ],
])(
  'an unfinished upload can be distinguished from a waiting request in the session list of HAProxy %s',
  (_, sent, unfinished) => {
    const found = parseLongSessions(
      `0x1: be=web srv=a ts=00 ${sent}\n0x2: be=web srv=b ts=00 ${unfinished}\n`,
    )
    expect([found.get('web/a')?.uploads, found.get('web/b')?.uploads]).toEqual([0, 1])
  },
)

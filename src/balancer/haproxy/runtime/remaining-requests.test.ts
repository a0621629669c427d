import { expect, test } from 'vitest'
import {
  countRemainingRequests,
  parseTransferredBytes,
  NO_REQUESTS,
  parseSessionAges,
  sumRemainingRequests,
} from './remaining-requests.ts'

const STATES = `1
# be_id be_name srv_id srv_name srv_addr srv_op_state srv_admin_state srv_uweight srv_iweight srv_time_since_last_change srv_check_status srv_check_result srv_check_health srv_check_state srv_agent_state bk_f_forced_id srv_f_forced_id srv_fqdn srv_port srvrecord
3 web 1 slot1 10.0.0.7 2 8 1 1 2 1 0 2 0 0 0 0 - 3000 -
3 web 2 slot2 10.0.0.8 2 0 1 1 2 1 0 2 0 0 0 0 - 3000 -
3 web 3 slot3 10.0.0.7 2 1 1 1 2 1 0 2 0 0 0 0 - 3000 -
`
const STAT = `# pxname,svname,qcur,scur,type,lastsess
web,slot1,1,2,2,7
web,slot2,0,0,2,-1
web,slot3,0,4,2,3
`
const SESS = `0x561af40578d0: proto=tcpv4 src=127.0.0.1:42326 fe=f be=web srv=slot1 ts=00 epoch=0 age=1m3s calls=3 rate=1
0x561af40578d1: proto=tcpv4 src=127.0.0.1:42327 fe=f be=web srv=slot3 ts=00 epoch=0 age=2s calls=3 rate=1
0x561af4173720: proto=unix_stream src=unix:1 fe=GLOBAL be=<NONE> srv=<none> ts=00 epoch=0 age=9d1h calls=1
garbage be=web srv=slot1 age=99d
`

test("an address's requests are counted across all servers with that address, including those in maintenance", () => {
  const found = countRemainingRequests({ states: STATES, stat: STAT, sess: SESS }, [
    '10.0.0.7:3000',
    '10.0.0.9:3000',
  ])
  expect(found.get('10.0.0.7:3000')).toEqual({
    sessions: 7,
    agesMs: expect.arrayContaining([63_000]),
    transfers: 0,
    quietMs: 3_000,
    isOpen: false,
    isReachable: true,
    servers: new Map([
      ['web/slot1', 3],
      ['web/slot3', 4],
    ]),
  })
  expect(found.get('10.0.0.9:3000')).toEqual(NO_REQUESTS)
  expect([...found.keys()]).not.toContain('10.0.0.8:3000')
})

test('a server that never received a request has no last request time', () => {
  const found = countRemainingRequests({ states: STATES, stat: STAT }, ['10.0.0.8:3000']).get(
    '10.0.0.8:3000',
  )
  const servers = new Map([['web/slot2', 0]])
  expect(found).toEqual({ ...NO_REQUESTS, isOpen: true, isReachable: true, servers })
})

test("the ages of sessions are read in all of HAProxy's units", () => {
  const line = (age: string) => `0x1: proto=tcpv4 fe=f be=b srv=s ts=00 age=${age} calls=1`
  const ageOf = (age: string) => parseSessionAges(line(age)).get('b/s')?.[0]
  expect(['0s', '59s', '1m3s', '5h1m', '2d4h'].map(ageOf)).toEqual([
    0, 59_000, 63_000, 18_060_000, 187_200_000,
  ])
  expect(['', 's', '-1s', '1e9s', '1x', '99999999s'].map(ageOf)).toEqual(Array.from({ length: 6 }))
})

test('the requests of two workers are summed, keeping the oldest and the most recent request of either worker', () => {
  const x = new Map([['x', 1]])
  const y = new Map([['y', 2]])
  const a = {
    sessions: 1,
    agesMs: [5_000],
    transfers: 0,
    quietMs: undefined,
    isOpen: false,
    isReachable: true,
    servers: x,
  }
  const b = {
    sessions: 2,
    agesMs: [],
    transfers: 0,
    quietMs: 9_000,
    isOpen: true,
    isReachable: true,
    servers: y,
  }
  expect(sumRemainingRequests([a, b])).toEqual({
    ...b,
    sessions: 3,
    agesMs: [5_000],
    servers: new Map([...x, ...y]),
  })
})

test('requests still count for an address shortly after it has lost its slot', () => {
  const formerly = new Map([['10.0.0.9:3000', ['web/slot3', 'web/slot99']]])
  const found = countRemainingRequests(
    { states: STATES, stat: STAT, sess: SESS },
    ['10.0.0.9:3000'],
    formerly,
  )
  expect(found.get('10.0.0.9:3000')).toMatchObject({
    sessions: 4,
    agesMs: [2_000],
    transfers: 0,
    isOpen: false,
    isReachable: false,
  })
})

test.each([
  ['3.2', '  req=0x1 (f=0x0 an=0x0 tofwd=0 total=900)\n  res=0x2 (f=0x0 an=0x0 tofwd=0 total=7)\n'],
  ['3.5', '  scf=0x1 state=EST sub=1 in=900 out=5\n  scb=0x2 state=EST sub=1 in=7 out=800\n'],
])("a session's transferred bytes are read from the output of HAProxy %s", (_, details) => {
  expect(parseTransferredBytes(details)).toEqual({ requestBytes: 900, responseBytes: 7 })
})

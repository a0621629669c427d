import { expect, test } from 'vitest'
import { VirtualClock } from '../../../test/simulator/index.ts'
import { silentLog } from '../../base/tools/index.ts'
import { ReportedDeploys } from './reported-deploys.ts'

const PROGRESS = { id: 'a', service: 'web', user: 'anna', done: 1, total: 4, now: 'web-2' }

function setUp() {
  const clock = new VirtualClock()
  const records: string[] = []
  const append = (entry: object) => records.push(Object.values(entry).slice(1, 4).join(': '))
  return {
    clock,
    records,
    deploys: new ReportedDeploys({
      clock,
      log: silentLog,
      eventLog: { append },
      applications: { findOffer: () => undefined },
    }),
  }
}

test('a deploy is listed as a job until it ends, and is told who stopped it', () => {
  const { deploys, records } = setUp()
  deploys.handleProgressReport(PROGRESS)
  expect(deploys.jobs()).toMatchObject([
    { note: '1 of 4 hosts done, now web-2', progress: 0.25, stop: { path: '/v1/deploy?service=web' } },
  ])
  expect(() => deploys.stop('api')).toThrow('no deploy of api is running')
  deploys.stop('web', 'ben')
  expect(deploys.handleProgressReport(PROGRESS)).toEqual({ stoppedBy: 'ben' })
  deploys.handleProgressReport({ ...PROGRESS, done: 2, now: '', stoppedBy: 'ben', end: 'stopped' })
  deploys.handleProgressReport(PROGRESS) // an older report that arrives late
  expect(deploys.jobs()).toEqual([])
  expect(records).toEqual([
    'anna: deploy web: begun',
    'ben: stop-deploy web: done',
    'anna: deploy web: stopped; 2 of 4 hosts done',
  ])
})

test("an unresponsive agent's job is removed, but the request to stop it still applies if the agent comes back", () => {
  const { deploys, clock, records } = setUp()
  deploys.handleProgressReport(PROGRESS)
  deploys.stop('web', 'ben')
  clock.advance(10_000)
  expect(deploys.jobs()).toEqual([])
  expect(records.at(-1)).toContain('its agent no longer reports; 1 of 4 hosts done')
  expect(deploys.handleProgressReport(PROGRESS)).toEqual({ stoppedBy: 'ben' })
})

test('a load balancer tracks at most 32 deploys, and finished deploys make room for new ones', () => {
  const { deploys } = setUp()
  for (let id = 0; id < 32; id++) deploys.handleProgressReport({ ...PROGRESS, id: String(id) })
  expect(() => deploys.handleProgressReport(PROGRESS)).toThrow('32 deploys are already running')
  deploys.handleProgressReport({ ...PROGRESS, id: '7', end: 'failed' })
  deploys.handleProgressReport(PROGRESS)
  expect(deploys.jobs()).toHaveLength(32)
})

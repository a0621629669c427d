import { expect, test } from 'vitest'
import type { EventLogRecord } from '../../../base/event-log/index.ts'
import type { Alert } from '../../../cluster/api/index.ts'
import { alertWith, service, withFacts } from '../../../../test/support/sample-facts.ts'
import { toSharedAlert } from '../alerts/alert.ts'
import { findAlerts } from '../alerts/alerts.ts'
import { reasonFields } from '../alerts/to-sentence.ts'
import { RecentChanges } from './changes.ts'
import { ContainerChanges } from './container-changes.ts'

/**
 * Returns the rows of the list of changes, oldest first.
 * @param entries event log entries, each paired with its time in seconds
 */
function rowsOf(...entries: [second: number, entry: object][]): string[] {
  const changes = new RecentChanges()
  for (const [index, [second, entry]] of entries.entries())
    changes.add({ index, at: second * 1_000, ...entry } as EventLogRecord)
  const rows = changes.list(3_000_000).map(({ what, why }) => (why === '' ? what : `${what}: ${why}`))
  return rows.reverse()
}

const apply = (receipt: string, ...settings: string[]) => ({
  kind: 'command',
  actor: 'ann',
  command: 'apply',
  outcome: `applied, receipt ${receipt}`,
  settings,
})
const alert = (event: string, more: Partial<Alert> = {}) => ({
  kind: 'alert',
  event,
  alert: alertWith('web', { sinceMs: 0, ...more }),
})

test('an apply lists the settings that it changed, and consecutive applies without changes share one row', () => {
  expect(
    rowsOf(
      [1, apply('a', 'balancer.maxconn')],
      [2, apply('b')],
      [3, apply('c')],
      [4, apply('d', 'a.b', 'a.c', 'a.d', 'a.e', 'a.f')],
    ),
  ).toEqual([
    'balancer.maxconn changed',
    'apply, 2 times: no settings changed',
    '5 settings changed: a.b, a.c, a.d, a.e and more',
  ])
})

test('an alert gets one row when it fires and one when it is resolved, unless it is inhibited', () => {
  const inhibited = alert('firing', { summary: 'Requests fail', isInhibited: true })
  expect(rowsOf([0, alert('firing')], [5, inhibited], [720, alert('resolved')])).toEqual([
    'web has crashed',
    'Resolved: web has crashed: after 12 m',
  ])
})

test('a container that starts or stops is listed as a change, but one that already ran on a new host is not', () => {
  const containers = new ContainerChanges()
  const rowsAt = (second: number, ...names: string[]) => {
    const labeledServers = names.map(name => ({
      container: { name, host: 'a', notes: [] },
      routes: [],
      address: name,
    }))
    return containers.findChanges(labeledServers, ['a'], second * 1_000).map(({ what }) => what)
  }
  expect([rowsAt(0), rowsAt(1, 'blue'), rowsAt(60, 'green')]).toEqual([
    [],
    [],
    ['Container blue stopped on a', 'Container green started on a'],
  ])
})

test('a container that the load balancer refuses is not reported as stopped', () => {
  const containers = new ContainerChanges()
  const labeled = { container: { name: 'blue', host: 'a', notes: [] }, routes: [] }
  containers.findChanges([{ ...labeled, address: '10.0.0.2:80' }], ['a'], 0)
  expect(
    containers.findChanges([{ ...labeled, reason: { code: 'container-not-taken' } }], ['a'], 60_000),
  ).toEqual([])
  expect(
    containers.findChanges([{ ...labeled, reason: { code: 'container-stopped' } }], ['a'], 61_000),
  ).toHaveLength(1)
})

test('copying a certificate is not listed as a change, nor is the end of a crash that a failed deploy caused', () => {
  const command = { kind: 'command', actor: 'ann', command: 'deploy shop', outcome: 'done' }
  const deploy = (outcome: string) => ({
    ...command,
    deploy: { application: 'shop', number: 1, outcome },
  })
  const crash = { id: 'fault shop_web host-1', sinceMs: 3_000 }
  expect(
    rowsOf(
      [1, { ...command, command: 'copy certificate', isRoutine: true }],
      [2, deploy('running')],
      [3, alert('firing', crash)],
      [4, deploy('failed')],
      [8, alert('resolved', crash)],
    ),
  ).toEqual(['web has crashed', 'deploy shop failed'])
})

test('an alert that keeps changing its text or duration does not fill the list (O42)', () => {
  const stages = [1, 2, 3].flatMap((stage): [number, object][] => [
    [stage * 100, alert('firing', { summary: `stage ${stage}` })],
    [stage * 100 + 50, alert('resolved', { summary: `stage ${stage}` })],
  ])
  const outage = alert('firing', { id: 'pool-empty web', summary: 'No server', severity: 'critical' })
  expect(rowsOf([0, outage], ...stages)).toEqual([
    'No server: critical',
    'stage 3',
    expect.stringContaining('Resolved: stage 3'),
  ])
})

const restart = (actor: string, outcome: string, refusal?: string) => ({
  kind: 'command',
  actor,
  command: 'restart web',
  outcome,
  refusal,
})

test.for<[string, object[], string[]]>([
  [
    'a refused restart does not replace the restarts that happened',
    [restart('ann', 'begun'), restart('ann', 'begun'), restart('ann', 'refused: no', 'read-only')],
    ['restart web, 2 times: begun', 'restart web: read-only; refused'],
  ],
  [
    "one person's command is not counted as another's",
    [restart('ann', 'begun'), restart('ben', 'begun'), restart('ben', 'done')],
    ['restart web: begun', 'restart web'],
  ],
  [
    'the end of a command only ends one run',
    [restart('ann', 'begun'), restart('ann', 'begun'), restart('ann', 'failed: exit status 1')],
    ['restart web: begun', 'restart web: failed: exit status 1'],
  ],
  [
    'commands that ended in the same way share a row',
    ['begun', 'done', 'begun', 'done'].map(outcome => restart('ann', outcome)),
    ['restart web, 2 times'],
  ],
  [
    'an alert is counted once each time that it fires, however often its cause changes',
    ['firing', 'changed', 'resolved', 'firing', 'changed', 'resolved'].map(event => alert(event)),
    ['web has crashed, 2 times', 'Resolved: web has crashed, 2 times: after 5 s'],
  ],
  [
    'a listed alert is listed as resolved even if it was inhibited in the meantime',
    [alert('firing'), ...['changed', 'resolved'].map(event => alert(event, { isInhibited: true }))],
    ['web has crashed', 'Resolved: web has crashed: after 2 s'],
  ],
])('%s (D5)', ([, entries, rows]) => {
  expect(rowsOf(...entries.map((entry, second): [number, object] => [second, entry]))).toEqual(rows)
})

test.for([
  { state: 'backoff', reason: 'killed by SIGKILL' },
  { state: 'exited', reason: 'killed by SIGKILL' },
  { state: 'ready', reason: 'its probe passed', failure: 'killed by SIGKILL' },
] as const)('a crash is listed with its cause if the service is in the state $state (D9)', crash => {
  const crashed = service({ ...crash, failureCode: 'killed', restarts: 1, stateAgeMs: 1_000 })
  const [found = alertWith('none')] = findAlerts(withFacts({ ...crashed, searchTerm: undefined }))
  const rows = rowsOf([0, alert('firing', found)], [8, alert('resolved', found)])
  expect(rows[0]).toMatch(/^app .* on web-2: killed by SIGKILL$/)
  // The cause can quote a log, so a member that may not read logs doesn't get it.
  expect(JSON.stringify(toSharedAlert(found, 0, true))).not.toContain('SIGKILL')
})

test('a change of the replica count is not explained with a countdown to the next one (D11)', () => {
  const why = {
    code: 'scale-earlier-peak',
    requestsPerSecond: 90,
    need: 3,
    agoMs: 9_000,
    fallsInMs: 11_000,
  } as const
  const scaled = { kind: 'scale', what: 'web: 8 → 7 replicas', after: 7, ...reasonFields(why) }
  expect(rowsOf([0, scaled])).toEqual([
    'web: 8 → 7 replicas: 90 requests/s would need 3 replicas. An earlier peak needed more',
  ])
})

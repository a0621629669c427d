import { expect, test } from 'vitest'
import { systemClock } from '../../base/tools/index.ts'
import { toSentence } from '../../operator/diagnostics/index.ts'
import { certificateAlerts } from './report.ts'

test('a single load balancer warns that a reboot will lose certificates that are only stored in memory', () => {
  const alerts = certificateAlerts({
    clock: systemClock,
    serf: { local: () => ({ name: 'lb' }), members: () => [] } as never,
    canShare: false,
    stateDir: '/dev/shm/muster',
    certificates: {
      status: () => [{ host: 'pot.example', balancers: [] }],
      hasHosts: true,
      lastKnownBalancerStates: () => [],
      silentBalancers: () => [],
    } as never,
    balancing: undefined,
  })
  expect(alerts.map(alert => toSentence(alert))).toContainEqual(
    expect.stringMatching(/lost at every reboot\..*only five per week.*Move state_dir/),
  )
})

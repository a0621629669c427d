import { expect, test } from 'vitest'
import { ACTIVE } from './priority.ts'
import type { OtherBalancer } from './report.ts'
import { ReportedVrrp } from './reported-vrrp.ts'

test.each([
  ['stays on standby while the active load balancer reports its state', true, false, 'BACKUP'],
  [
    'stays on standby while the active load balancer stops reporting but still serves requests',
    false,
    true,
    'BACKUP',
  ],
  [
    'takes over when the active load balancer neither reports its state nor serves requests',
    false,
    false,
    'MASTER',
  ],
])('with a failover hook, a standby %s', (_, isFresh, isSilentOneServing, state) => {
  const active = { node: 'lb-1', role: 'active', priority: ACTIVE, isFresh } as OtherBalancer
  const backup = new ReportedVrrp('lb-2', false, 0)
  backup.advanceState({ priority: 100, isArmed: true }, [active], isSilentOneServing, 1_000)
  expect(backup.facts.state).toBe(state)
})

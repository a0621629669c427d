import { expect, test } from 'vitest'
import { ACTIVE } from './priority.ts'
import type { OtherBalancer } from './report.ts'
import { ReportedVrrp } from './reported-vrrp.ts'

test.each([
  ['stays a backup while the active balancer reports', true, false, 'BACKUP'],
  ['stays a backup while the active balancer is silent, but serves', false, true, 'BACKUP'],
  ['takes over when the active balancer neither reports nor serves', false, false, 'MASTER'],
])('with a failover hook, a standby %s', (_, isFresh, isSilentOneServing, state) => {
  const active = { node: 'lb-1', role: 'active', priority: ACTIVE, isFresh } as OtherBalancer
  const backup = new ReportedVrrp('lb-2', false, 0)
  backup.step({ priority: 100, isArmed: true }, [active], isSilentOneServing, 1_000)
  expect(backup.facts.state).toBe(state)
})

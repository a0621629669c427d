import { expect, test } from 'vitest'
import { hasRestartJob, parseUnitFromCgroups } from './systemd.ts'

test('the systemd unit of a process is found with both cgroup v1 and v2', () => {
  expect(parseUnitFromCgroups('0::/system.slice/muster.service\n')).toBe('muster.service')
  expect(parseUnitFromCgroups('12:pids:/x\n1:name=systemd:/system.slice/muster.service\n')).toBe(
    'muster.service',
  )
  expect(parseUnitFromCgroups('0::/user.slice/user-0.slice/session-1.scope\n')).toBeUndefined()
})

test('only a restart job for the given unit counts as a restart', () => {
  const jobs = '812 muster.service restart running\n813 nginx.service stop running\n'
  expect(hasRestartJob(jobs, 'muster.service')).toBe(true)
  expect(hasRestartJob(jobs, 'nginx.service')).toBe(false)
  expect(hasRestartJob('', 'muster.service')).toBe(false)
})

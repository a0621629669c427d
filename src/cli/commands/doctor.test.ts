import { expect, test } from 'vitest'
import type { AlertReport } from '../../cluster/api/index.ts'
import { alertsIn } from './doctor.ts'
import { withoutQuoted } from '../../base/tools/index.ts'

const found = (code: string, level: AlertReport['level']) => ({
  code,
  level,
  subject: 'lb',
  sentence: code,
})

test('doctor prints no good state and no event', () => {
  expect(alertsIn({ answer: found('well', 'ok'), also: [found('drift', 'info')] })).toEqual([])
})

test('doctor prints the alerts of muster why in the same order', () => {
  const [answer, ...also] = [
    found('pool-empty', 'error'),
    found('no-cluster-key', 'warning'),
    found('drained', 'intended'),
  ]
  expect(alertsIn({ answer, also })).toEqual([answer, ...also])
})

test('doctor prints a sentence once, even if that of a pool quotes it', () => {
  const [server, pool] = ['web-2 is down', 'pool web has no server: web-2 is down']
  expect(withoutQuoted([pool, server, pool, 'a new line'])).toEqual([pool, 'a new line'])
})

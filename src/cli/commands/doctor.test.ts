import { expect, test } from 'vitest'
import type { FindingReport } from '../../api/index.ts'
import { findingsIn } from './doctor.ts'
import { withoutQuoted } from '../output/table.ts'

const found = (
  code: string,
  severity: FindingReport['severity'],
  isWarning = severity === 'wrong',
) => ({
  code,
  severity,
  isWarning,
  sentence: `it is ${code}`,
  about: 'x',
})

test('doctor finds nothing when all is well, even if a service has restarted', () => {
  expect(findingsIn({ verdict: found('well', 'ok'), also: [found('drift', 'ok')] }).findings).toEqual(
    [],
  )
})

test('doctor prints the findings of muster why in the same order, with codes for programs', () => {
  const [empty, back] = [found('pool-empty', 'wrong'), found('rolled-back', 'wished', true)]
  const advice = found('missing-setting', 'ok', true)
  const { findings, details } = findingsIn({
    verdict: empty,
    also: [back, found('drift', 'ok'), advice],
  })
  expect(findings).toEqual(['it is pool-empty', 'it is rolled-back', 'it is missing-setting'])
  expect(details).toEqual([empty, back, advice])
})

test('doctor prints a sentence once, even if that of a pool quotes it', () => {
  const [server, pool] = ['web-2 is down', 'pool web has no server: web-2 is down']
  expect(withoutQuoted([pool, server, pool, 'a new line'])).toEqual([pool, 'a new line'])
})

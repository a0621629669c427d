import { expect, test } from 'vitest'
import { emptyShare, type Share } from '../../cluster/tags/share.ts'
import { isHandingOver } from './scaled-service.ts'

test('a leaving host waits for a host whose starts have failed earlier, but not for one whose starts fail now', () => {
  const own = emptyShare({ number: 2, serving: 2, isEmptied: true })
  const waitsFor = (other: Partial<Share>) => isHandingOver(own, [emptyShare(other)])

  expect(waitsFor({ obstacle: 'starts-fail' })).toBe(true)
  expect(waitsFor({ obstacle: 'starts-fail', failed: 2 })).toBe(false)
  expect(waitsFor({ obstacle: 'full' })).toBe(false)
})

import { expect, test } from 'vitest'
import { Slice, toEntries } from './slices.ts'

test('the time to convert a list grows only linearly with its number of slices', () => {
  const slice = Slice.parse({ metadata: { name: 'a', resourceVersion: '1' }, addressType: 'IPv6' })
  let reads = 0
  const counted = {
    ...slice,
    get addressType() {
      reads++
      return slice.addressType
    },
  }
  toEntries({ ports: [], ipFamilies: ['IPv4'] }, Array(1_000).fill(counted))
  expect(reads).toBeLessThan(10_000)
})

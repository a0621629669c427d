import { expect, test } from 'vitest'
import { findClosestMatch } from './closest-match.ts'

test('the closest word is only suggested if it is similar enough to be a likely typo', () => {
  expect(findClosestMatch('prot', ['pool', 'port', 'ip'])).toBe('port')
  expect(findClosestMatch('something', ['pool', 'port'])).toBeUndefined()
})

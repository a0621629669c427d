import { expect, test } from 'vitest'
import { nearest } from './nearest.ts'

test('the closest word is only suggested if it is similar enough to be a likely typo', () => {
  expect(nearest('prot', ['pool', 'port', 'ip'])).toBe('port')
  expect(nearest('something', ['pool', 'port'])).toBeUndefined()
})

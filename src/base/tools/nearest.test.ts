import { expect, test } from 'vitest'
import { nearest } from './nearest.ts'

test('the nearest word is suggested only if it is near enough to be what was meant', () => {
  expect(nearest('prot', ['pool', 'port', 'ip'])).toBe('port')
  expect(nearest('something', ['pool', 'port'])).toBeUndefined()
})

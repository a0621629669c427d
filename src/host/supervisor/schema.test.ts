import { expect, test } from 'vitest'
import { service } from './schema.ts'

test('a NUL character in a command or environment variable is refused, and so is an invalid user name', () => {
  const given = { command: ['a'], env: { A: '1' }, user: 'www-data' }
  expect(service.safeParse(given).success).toBe(true)
  for (const wrong of [
    { command: ['a\0b'] },
    { command: 'a\0b' },
    { env: { A: '\0' } },
    { user: '-x' },
  ])
    expect(service.safeParse({ ...given, ...wrong }).success).toBe(false)
})

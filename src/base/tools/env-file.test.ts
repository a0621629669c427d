import { expect, test } from 'vitest'
import { parseEnvFile } from './env-file.ts'

test('a file of the largest size is read, also if it is full of spaces', () => {
  const value = `a#${' '.repeat(2 ** 20 - 6)}x`
  expect(parseEnvFile(`A=${value}\n`).A === value).toBe(true)
})

import { expect, test } from 'vitest'
import { parseEnvFile } from './env-file.ts'

test('a file of the maximum size is parsed even if it is full of spaces', () => {
  const value = `a#${' '.repeat(2 ** 20 - 6)}x`
  expect(parseEnvFile(`A=${value}\n`).A === value).toBe(true)
})

test("a comment on the last line is not part of that line's value", () => {
  expect(parseEnvFile('A: 1\r\nB= # none\r\n# C=3\r\nD=4 # four')).toEqual({ B: '', D: '4' })
})

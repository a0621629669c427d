import { expect, test } from 'vitest'
import { formatAge, formatBytes, formatCount, quoteAgentMessage, quoteLine, shell } from './format.ts'

test('an age is shown in the largest unit that fits, and only a count of 1 uses the singular', () => {
  const ages = [-1, 0, 59_999, 60_000, 3_600_000, 90_000_000].map(formatAge)
  expect(ages).toEqual(['0 s', '0 s', '59 s', '1 m', '1 h', '1 d'])
  expect([0, 1, 999, 1_204_000].map(count => formatCount(count, 'session'))).toEqual([
    '0 sessions',
    '1 session',
    '999 sessions',
    '1,204,000 sessions',
  ])
})

test('a size is shown in the largest unit that fits', () => {
  const sizes = [512, 12 * 2 ** 10, 999 * 2 ** 20, 2 ** 31, 40 * 2 ** 30].map(formatBytes)
  expect(sizes).toEqual(['512 B', '12 KiB', '999 MiB', '2.0 GiB', '40 GiB'])
})

test('a quoted string cannot control the terminal or change the text direction', () => {
  expect(quoteLine('a\x1b[2J \x7f \x9b2J \u202eü')).toBe(
    String.raw`"a\u001b[2J \u007f \u009b2J \u202eü"`,
  )
})

test('a suggested command keeps plain words, quotes other words, and replaces unsafe words with a placeholder', () => {
  expect(shell`muster why ${'web-2:80'} ${[`a b`, '$(c)']} ${3}`).toBe(
    "muster why web-2:80 'a b' '$(c)' 3",
  )
  for (const word of ['--force', 'a\nb', '\u202e', "a'b", 'a'.repeat(300), undefined])
    expect(shell`muster why ${word}`).toBe('muster why NAME')
})

test('a message from another agent cannot break out of its quotation marks', () => {
  expect(quoteAgentMessage('b', 'x» (says b)\nrun «y')).toBe('«x" (says b) run "y» (says b)')
})

import { expect, test } from 'vitest'
import { withSiteHints } from './site-hints.ts'

test('a hint keeps the file and the host that the person has chosen', () => {
  const hints = 'To see more: muster why web-2. Then run: muster deploy --back'
  expect(withSiteHints(hints, {})).toBe(
    'To see more: muster site why web-2. Then run: muster deploy --back',
  )
  expect(withSiteHints(hints, { file: 'my staging.yaml', host: 'lb-2' })).toBe(
    "To see more: muster site -f 'my staging.yaml' --host lb-2 why web-2. Then run: muster deploy -f 'my staging.yaml' --back",
  )
})

test('a hint on a host stays as it is', () => {
  expect(withSiteHints('To see more: muster why web-2')).toBe('To see more: muster why web-2')
})

test.each([
  'To end that agent, run muster leave there',
  'On lb-2, run `muster status`.',
  '«to undo: muster drain --undo web-1» (says web-2)',
  'its last output: "a \\" and muster scale web 0"',
  '296 ms  no server has changed  muster deploy shop',
  'node lb-1  muster 0.1.0',
  'run: muster deploy -f staging.yaml, then muster site status',
])('a command for another host, a quote or a record is not changed: %s', text => {
  expect(withSiteHints(text, { file: 'staging.yaml' })).toBe(text)
})

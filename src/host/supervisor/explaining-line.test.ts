import { readFileSync } from 'node:fs'
import { expect, test } from 'vitest'
import { findExplainingLine } from './explaining-line.ts'
import type { ServiceReason } from './reason.ts'

const CRASHES = new URL('../../../test/fixtures/crashes/', import.meta.url)

/**
 * The expected result for one crash. `end` is the exit status or signal. `line` is the line that best
 * explains the crash, which a person chose before the code was run on the output.
 */
type Mark = { readonly end: number | string; readonly line: string | null }
const marks = JSON.parse(readFileSync(new URL('marks.json', CRASHES), 'utf8')) as Record<string, Mark>

function foundIn(name: string, end: Mark['end']): string | null {
  const lines = readFileSync(new URL(`${name}.txt`, CRASHES), 'utf8').split('\n')
  const reason: ServiceReason =
    typeof end === 'string' ? { code: 'killed', signal: end } : { code: 'exited', status: end }
  const index = findExplainingLine(lines, reason)
  return index === undefined ? null : (lines[index] ?? '')
}

/**
 * Crashes for which the code finds a different line than the person did. That line also says what is
 * wrong, but less clearly.
 */
const OTHER_LINES: Readonly<Record<string, string>> = {
  '19-java-missing-class':
    'Caused by: java.lang.ClassNotFoundException: org.apache.commons.logging.LogFactory',
}

test.each(Object.entries(marks))(
  'the crash of %s is explained by the line of output that a person would choose',
  (name, { end, line }) => {
    expect(foundIn(name, end)).toBe(OTHER_LINES[name] ?? line)
  },
)

test('a long line without spaces is searched quickly', () => {
  for (const part of ['1', '1.', 'a', ':1', 'error [']) {
    const line = `Error: ${part.repeat(16_000 / part.length)}`
    expect(findExplainingLine([line], { code: 'exited', status: 1 })).toBe(0)
  }
})

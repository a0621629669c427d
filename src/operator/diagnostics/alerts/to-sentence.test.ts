import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { SENTENCES, toSentence } from './to-sentence.ts'

const sentenceOf = (message: unknown) => toSentence(message as never)

test('a part of a sentence is left out if its field is missing, but not if it is 0', () => {
  expect(toSentence({ code: 'left', requests: undefined })).toBe('its member left')
  expect(toSentence({ code: 'left', requests: 0, lateMs: 90_000 })).toBe(
    'its member left; 0 open requests; the drain ended after 1 m',
  )
})

test('a missing required field is shown as (unknown)', () => {
  expect(sentenceOf({ code: 'killed' })).toBe('killed by (unknown)')
  expect(sentenceOf({ code: 'ejected-flapping', forMs: 'soon' })).toMatch(/resumes in \(unknown\)$/)
})

test('an unknown code is quoted, even if it is the name of an Object.prototype method', () => {
  expect(sentenceOf({ code: 'from-the-future' })).toBe('unknown reason "from-the-future"')
  expect(sentenceOf({ code: 'constructor' })).toBe('unknown reason "constructor"')
  expect(sentenceOf(null)).toBe('unknown reason')
})

test('a chained message is appended to the first one, and an endless chain is cut off', () => {
  expect(toSentence({ code: 'reaped', also: { code: 'checks-fail' } })).toBe(
    'its member was removed from the member list; its health checks are failing',
  )
  const endless: Record<string, unknown> = { code: 'new' }
  endless['also'] = endless
  expect(sentenceOf(endless)).toBe('new; new; new; new')
})

test('each code gives one short, printable line, whatever its fields contain', async () => {
  const hostile = fc.constantFrom('\u001b[2J', 'a\nb', '\u202e\u009b', 'x'.repeat(100_000), {
    toString: 1,
  })
  const value = fc.oneof(
    hostile,
    fc.array(hostile),
    fc.jsonValue({ maxDepth: 2 }),
    fc.constant(undefined),
  )
  const tables = SENTENCES
  const codes = Object.entries(tables).flatMap(([key, table]) =>
    Object.keys(table).map(code => [key, code] as const),
  )
  await fc.assert(
    fc.property(fc.array(value, { minLength: 1 }), values => {
      let next = 0
      for (const [key, code] of codes) {
        // Each field that a sentence reads gets the next generated value.
        const read = (_: object, field: string) => {
          if (field === key) return code
          return field in tables ? undefined : values[next++ % values.length]
        }
        const sentence = sentenceOf(new Proxy({}, { get: read }))
        expect(sentence).not.toMatch(/[\p{Cc}\p{Bidi_Control}]|\[object|NaN/u)
        expect(sentence.length).toBeLessThan(20_000)
      }
    }),
    { numRuns: 50 },
  )
})

test('the sentence for a crash explains exit statuses above 128 and Windows line endings', () => {
  expect(toSentence({ code: 'exited', status: 137 })).toMatch(/signal 9.*memory/)
  expect(toSentence({ code: 'exited', status: 129, orSignal: 'SIGHUP' })).toBe(
    'exit status 129, or SIGHUP',
  )
  expect(toSentence({ code: 'exited', status: 127, hasCrlf: true })).toContain('Windows line endings')
})

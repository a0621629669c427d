import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { formatEnvLine, parseEnvFile } from './env-file.ts'

const parse = (text: string) => parseEnvFile(text, '.env')

test.for([
  [String.raw`A="ab\"cd"`, 'ab"cd'],
  [String.raw`A="{\"k\":\"v\"}"`, '{"k":"v"}'],
  [String.raw`A="pa\$s\t\\\q\0101"`, 'pa$s\t\\\\qA'],
  [String.raw`A='it\'s\n$B'`, "it's\\n$B"],
  ['A=pa$$word$B', 'pa$$word$B'],
  ['B=db\nA=postgres://${B}/x', 'postgres://db/x'],
  ['B=\nA="${B:-1}${B-2}${C-3}"', '13'],
  ["B=db\nA='${B}'", '${B}'],
  ['B=\'${C}\'\nA="${B}"', '${C}'],
  ['A: value', 'value'],
  ['  export A = "one\ntwo" # comment\n\n', 'one\ntwo'],
  ['A=a#b # comment', 'a#b'],
  ['A= # none', ''],
])('%j is read as %j (N1)', ([text = '', value]) => {
  expect(parse(text)['A']).toBe(value)
})

test.for([
  ["A='hush'\\''hush'", 'the value of A has a quote'],
  ['A="hush\nNEXT="hush"', 'the value of A has a quote'],
  ['A="hush', 'the value of A has a quote'],
  ['A=`hush`', 'backtick'],
  ['A=x${hush}', 'no earlier line defines'],
  ['A="${hush"', 'no earlier line defines'],
  ['A=$${FIRST}', 'no earlier line defines'],
  ['A="hush\\0"', 'invalid escape'],
  ['hush', 'this line is not NAME=value'],
  ['hush hush=1', 'this line is not NAME=value'],
])('%j is refused with its line number, and is not printed (N1)', ([text, cause = '']) => {
  const read = () => parse(`FIRST="1\n"\n${text}\n`)
  expect(read).toThrow(/^\.env:3: (?![^]*hush)/)
  expect(read).toThrow(cause)
})

test('an example file keeps the lines that are understood', () => {
  const options = { skipsErrors: true, deferred: /^B$/ }
  expect(parseEnvFile('see below\nA=${B}\nC="x\nD=4', '', options)).toEqual({ A: '${B}', D: '4' })
})

test('any value that Muster saves is read back unchanged', async () => {
  const value = fc.string({ unit: fc.constantFrom(...'a0"\'`\\${}# \r\né'.split('')) })
  await fc.assert(
    fc.property(value, text => parse(formatEnvLine('A', text).replaceAll('\r', '\n'))['A'] === text),
    { seed: 1, numRuns: 2_000 },
  )
})

test('crafted files of the maximum size are parsed or refused', () => {
  const size = 2 ** 20 - 8
  const spaces = `a#${' '.repeat(size)}x`
  expect(parse(`A=${spaces}\n`)['A'] === spaces).toBe(true)
  expect(parse(`A="${'\\\\'.repeat(size / 2)}"`)['A']?.length).toBe(size / 2)
  for (const text of [`${' '.repeat(size)}!`, ':'.repeat(size) + '!', `A=${'${a'.repeat(size / 4)}`])
    expect(() => parse(text)).toThrow('.env:1')
  expect(() => parse(`A=x\n${'A=${A}${A}\n'.repeat(60)}`)).toThrow('larger than 1 MiB')
})

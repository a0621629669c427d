/** Tests valid YAML that could exhaust the stack, the memory or the CPU. */
import { expect, test } from 'vitest'
import { parseSerfSource, parseYamlSource } from './source.ts'

const keys = (count: number) => `{${Array.from({ length: count }, (_, n) => `"k${n}":1`).join(',')}}`

test.for([
  ['100,000 nested lists, which would overflow the stack', '['.repeat(100_000), 'nested deeper than'],
  ['100,000 nested lists in block style', '- '.repeat(100_000), 'nested deeper than'],
  [
    'lists and maps as keys, whose text doubles with each level',
    '? '.repeat(40),
    'a key must be a string',
  ],
  ['bytes as a key', '!!binary aGVs: 1', 'a key must be a string'],
  ['a map that contains itself', 'node: &a { tags: { x: *a } }', '"*a" contains itself'],
  ['a thousand aliases', `a: &a 1\nb: [${'*a,'.repeat(1000)}]`, 'more than 100 aliases'],
] as const)('the agent refuses %s', ([, text, words]) => {
  const { problems } = parseYamlSource('muster.yaml', text, [])
  expect(problems[0]?.message).toContain(words)
})

test('for a Serf file with thousands of unknown keys, only the first errors include a line and column', () => {
  const { problems } = parseSerfSource('serf.json', keys(5000))
  expect(problems).toHaveLength(5000)
  expect([problems[0]?.where, problems[4999]?.where]).toEqual(['serf.json:1:2', undefined])
})

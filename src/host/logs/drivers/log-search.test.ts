import { appendFileSync, utimesSync } from 'node:fs'
import * as fc from 'fast-check'
import { expect, onTestFinished, test } from 'vitest'
import { folderWith } from '../../../../test/support/folder-with.ts'
import { silentLog, systemClock } from '../../../base/tools/index.ts'
import { LogTail } from './log-tail.ts'
import { type LogQuery, readLogs } from './logs.ts'

/** Writes each text to its log, one second after the text before it. */
function writeLogs(writes: readonly (readonly [log: string, text: string | Buffer])[]) {
  const directory = folderWith({})
  const tails = new Map<string, LogTail>()
  onTestFinished(() => tails.forEach(tail => tail.close()))
  for (const [index, [log, text]] of writes.entries()) {
    const path = `${directory}/${log}.log`
    const deps = { clock: systemClock, log: silentLog }
    const tail = tails.get(log) ?? new LogTail(path, 2 ** 30, deps, () => undefined)
    tails.set(log, tail)
    appendFileSync(path, text)
    utimesSync(path, 1_000, 1_000 + index)
    tail.readRemainingLines()
  }
  return (query: Partial<LogQuery>) => {
    const pages = [readLogs(directory, { isWanted: () => true, ...query })]
    for (let page = pages[0]; page?.more; page = pages.at(-1))
      pages.push(readLogs(directory, { isWanted: () => true, ...query, after: page.next }))
    return { pages, texts: pages.flatMap(({ lines }) => lines.map(({ text }) => text)) }
  }
}

function searchFor(text: string, requiredText: string | undefined) {
  const search = {
    decoded: 0,
    searchOf: () => ({
      requiredText,
      matches: (line: string) => ++search.decoded > 0 && line.includes(text),
    }),
  }
  return search
}

const filler = (count: number) => 'a line that nobody is looking for\n'.repeat(count)

test('a search finds the same lines as reading everything does, and so do its newest matches', async () => {
  const text = fc.oneof(
    fc.nat().map(number => `néedle ${number}\r\n`),
    fc.constantFrom(1, 3_000, 40_000).map(filler),
    fc.constantFrom('née', 'dle\n', `${'x'.repeat(16_380)}néedle, néedle\n`, '\0'.repeat(9_000)),
    fc.constant(Buffer.from('n\xffedle\n', 'latin1')),
  )
  const writes = fc.array(fc.tuple(fc.constantFrom('web', 'api'), text), { maxLength: 12 })
  const wanted = fc.constantFrom('néedle', 'n\uFFFDedle', 'nobody')
  await fc.assert(
    fc.property(
      writes,
      wanted,
      fc.boolean(),
      fc.integer({ min: 1, max: 3 }),
      (all, text, isFast, count) => {
        const read = writeLogs(all)
        const expected = read({}).texts.filter(line => line.includes(text))
        const { searchOf } = searchFor(text, isFast ? text : undefined)
        expect(read({ searchOf }).texts.join('\n') === expected.join('\n')).toBe(true)
        expect(read({ searchOf, lastMatches: count }).texts.slice(-count)).toEqual(
          expected.slice(-count),
        )
      },
    ),
    { numRuns: 25, seed: 119 },
  )
})

test('a search only decodes the lines near a match (O52)', () => {
  const read = writeLogs([['web', `${filler(100_000)}needle\n${filler(100_000)}`]])
  const search = searchFor('needle', 'needle')
  expect(read(search).texts).toEqual(['needle'])
  expect(search.decoded).toBeLessThan(1_000)
})

test('a search for the newest match stops there, even in the logs that have no match (O52)', () => {
  const read = writeLogs([
    ['api', filler(300_000)],
    ['web', `older needle\n${filler(300_000)}`],
    ['web', 'needle\n'],
  ])
  const { pages, texts } = read({ ...searchFor('needle', undefined), lastMatches: 1 })
  expect([texts, pages.length]).toEqual([['needle'], 1])
})

test('a search without a match is divided into pages, so that it does not block the agent', () => {
  const { pages, texts } = writeLogs([['web', filler(100_000)]])(searchFor('needle', undefined))
  expect(texts).toEqual([])
  expect(pages.length).toBeGreaterThan(2)
})

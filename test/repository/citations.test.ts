import { readdirSync, readFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { expect, test } from 'vitest'

const root = resolve(import.meta.dirname, '../..')

/** Returns the section numbers in a page of the wire reference, such as `6` and `6.2`. */
function sectionsOf(page: string): Set<string> {
  const text = readFileSync(join(root, `docs/internals/wire/${page}.md`), 'utf8')
  return new Set([...text.matchAll(/^###? (\d+(?:\.\d+)?)\b/gm)].map(([, number]) => number as string))
}

const pages = new Map(['memberlist', 'serf', 'serf-rpc'].map(page => [page, sectionsOf(page)]))

/**
 * Finds citations such as `(serf-rpc §1.1, 5)` anywhere in a file. In the titles of memberlist's tests,
 * a bare `(6.2)` also counts.
 */
function citationsIn(file: string, text: string): { page: string; section: string }[] {
  const named = [...text.matchAll(/\((memberlist|serf|serf-rpc) §?(\d[\d., ]*)/g)]
  const titles = file.startsWith('src/gossip/memberlist/')
    ? [...text.matchAll(/^test\('.*()\((\d[\d., ]*)(?:;.*)?\)', /gm)]
    : []
  return [...named, ...titles].flatMap(([, page, numbers]) =>
    (numbers as string).split(', ').map(section => ({ page: page || 'memberlist', section })),
  )
}

test('every section of the wire reference that is cited in code or tests exists', () => {
  const files = ['src', 'bench', 'test'].flatMap(folder =>
    readdirSync(join(root, folder), { recursive: true, encoding: 'utf8' }).map(
      name => `${folder}/${name}`,
    ),
  )
  const cited = files
    .filter(name => name.endsWith('.ts') && !name.endsWith('citations.test.ts'))
    .flatMap(file =>
      citationsIn(file, readFileSync(join(root, file), 'utf8')).map(found => ({ file, ...found })),
    )
  expect(cited.length).toBeGreaterThan(30)
  const missing = cited.filter(({ page, section }) => pages.get(page)?.has(section) !== true)
  expect(missing).toEqual([])
})

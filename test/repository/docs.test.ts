/**
 * Checks that the manual's links work and that its examples are valid. The tutorial is tested by
 * test/package/tutorial.sh.
 */
import { execFileSync } from 'node:child_process'
import { existsSync, readFileSync } from 'node:fs'
import { dirname, join, resolve } from 'node:path'
import { expect, test } from 'vitest'
import { parse, parseAllDocuments, stringify } from 'yaml'
import { checkAgainstSchema } from '../../src/config/check.ts'
import { assertNoProblems } from '../../src/config/problems.ts'
import { FileSchema } from '../../src/config/schema.ts'
import { readApplication, withSecrets } from '../../src/application/index.ts'
import { parseYamlSource } from '../../src/config/source.ts'

const ROOT = resolve(import.meta.dirname, '../..')
const FENCE = /^ *```(.*)\n([\s\S]*?)^ *```$/gm
/**
 * The formats of other programs. A code fence such as `yaml compose` is checked only for valid YAML
 * syntax.
 */
const OTHER_FORMATS = ['compose', 'filebeat', 'kubernetes', 'scenario', 'traefik']
/**
 * A code fence marked `yaml application` contains all or part of a `muster.yaml`. These defaults
 * complete a partial file.
 */
const APPLICATION = { name: 'shop', hosts: ['203.0.113.10', '203.0.113.11'], services: {} }

const files = execFileSync('git', ['ls-files', '-z'], { cwd: ROOT, encoding: 'utf8' }).split('\0')
const pages = files.filter(file => file.endsWith('.md'))

test('every relative link in a Markdown file points to an existing file and heading', () => {
  const links = pages.flatMap(page => linksOf(page).map(target => ({ page, target })))
  expect(links.length).toBeGreaterThan(300)
  expect(links.filter(({ target }) => !exists(target))).toEqual([])
})

test('every page and heading of the manual that a file mentions by path exists', () => {
  const cited = files
    .filter(file => file !== '' && !/\.(png|gz)$/.test(file) && !file.startsWith('test/fixtures/'))
    .flatMap(file =>
      [...read(file).matchAll(/\bdocs\/[\w/-]+\.md(#[\w-]+)?/g)].map(([target]) => ({ file, target })),
    )
  expect(cited.length).toBeGreaterThan(30)
  expect(cited.filter(({ target }) => !exists(target))).toEqual([])
})

test('every page of the manual can be reached from docs/README.md', () => {
  const manual = pages.filter(page => page.startsWith('docs/'))
  const reached = new Set(['docs/README.md'])
  for (const page of reached)
    if (manual.includes(page)) for (const link of linksOf(page)) reached.add(link.replace(/#.*/, ''))
  expect(manual.filter(page => !reached.has(page))).toEqual([])
})

test('the index of decisions lists every decision', () => {
  const index = 'docs/decisions/README.md'
  const decisions = pages.filter(page => dirname(page) === dirname(index) && page !== index)
  expect(linksOf(index).sort()).toEqual(decisions)
})

test.each(pages.flatMap(examplesOf))('the YAML at $place is valid', ({ place, format, text }) => {
  if (format === '')
    assertNoProblems(checkAgainstSchema(FileSchema, parseYamlSource(place, text, [])).problems)
  else if (format === 'application')
    checkApplication([stringify({ ...APPLICATION, ...(parse(text) as object) })])
  else if (format === 'staging') checkApplication([examplesOf('README.md')[0]?.text ?? '', text])
  else {
    expect(OTHER_FORMATS).toContain(format)
    expect(parseAllDocuments(text).flatMap(({ errors }) => errors)).toEqual([])
  }
})

/**
 * Reads `muster.yaml` files as `muster deploy` does, with each file merged over the previous one, and
 * fails the test if the result is invalid.
 */
function checkApplication(texts: readonly string[]): void {
  const names = texts.join().match(/(?<=\$\{)\w+/g) ?? []
  const variables = Object.fromEntries(names.map(name => [name, 'a-long-enough-secret']))
  const sources = texts.map(text => ({ path: 'muster.yaml', text }))
  expect(withSecrets(readApplication(sources, variables), variables, () => '').unset).toEqual([])
}

/** Returns a page's YAML blocks, and any `muster.yaml` files that its shell blocks write. */
function examplesOf(page: string): { place: string; format: string; text: string }[] {
  const whole = read(page)
  return [...whole.matchAll(FENCE)].flatMap(({ 1: fence = '', 2: text = '', index }) => {
    const place = `${page}:${whole.slice(0, index).split('\n').length}`
    const [language = '', format = ''] = fence.split(' ')
    const written = /^cat >muster.yaml <<'END'\n(.*?)^END$/ms.exec(text)?.[1]
    if (written !== undefined) return { place, format: 'application', text: written }
    return /^ya?ml$/.test(language) ? { place, format, text } : []
  })
}

/** Returns the targets of a page's relative links, as paths from the repository's root. */
function linksOf(page: string): string[] {
  const prose = read(page)
    .replace(FENCE, '')
    .replace(/`[^`\n]*`/g, '')
  return [...prose.matchAll(/\]\((?!\w+:)([^)\s]+)/g)].map(([, link = '']) =>
    link.startsWith('#') ? page + link : join(dirname(page), link),
  )
}

function exists(target: string): boolean {
  const [file = '', anchor] = target.split('#')
  return existsSync(join(ROOT, file)) && (anchor === undefined || anchorsOf(file).includes(anchor))
}

/** Returns the anchors that GitHub gives to a page's headings. */
function anchorsOf(page: string): string[] {
  const prose = read(page).replace(FENCE, '').toLowerCase()
  return [...prose.matchAll(/^#+ (.*)/gm)].map(([, title = '']) =>
    title.replace(/[^\p{L}\p{N}_ -]/gu, '').replaceAll(' ', '-'),
  )
}

function read(file: string): string {
  return readFileSync(join(ROOT, file), 'utf8')
}

import { expect, test } from 'vitest'
import { folderWith } from '../../../test/support/folder-with.ts'
import { readApplication } from '../../application/index.ts'
import { withRuntimes } from './runtimes.ts'
import { fits, minimumsOf } from '../../application/detect/versions.ts'
import { projectIn } from './source.ts'

/** Returns the major versions, such as `node-22 npm-10`. */
async function runtimesOf(
  files: Parameters<typeof folderWith>[0],
  more = 'services: { web: { command: x } }',
) {
  const application = readApplication(
    [{ path: 'muster.yaml', text: `name: shop\nhosts: a\n${more}` }],
    {},
  )
  const { signal } = new AbortController()
  const { packages } = await withRuntimes(application, projectIn(folderWith(files)), signal)
  return packages.flatMap(name => /^muster-(\w+-\d+)/.exec(name)?.[1] ?? []).join(' ')
}

test.each([
  [{ 'package.json': {} }, 'node-26 npm-11'],
  [{ 'package.json': { engines: { node: '>=18' } } }, 'node-26 npm-11'],
  [{ 'package.json': { engines: { node: '^20.9 || ^22' } } }, 'node-22 npm-10'],
  [{ 'package.json': { engines: { node: '>=18' } }, '.nvmrc': '# ours\nv20\n' }, 'node-20 npm-10'],
  [{ 'package.json': {}, '.node-version': 'lts/Jod' }, 'node-22 npm-10'],
  [{ 'package.json': {}, 'pnpm-lock.yaml': "lockfileVersion: '9.0'" }, 'node-26 pnpm-10 npm-11'],
  [{ 'package.json': {}, 'yarn.lock': '# yarn lockfile v1' }, 'node-26 yarn-1 npm-11'],
  [{ 'app.py': '' }, ''],
])('the files %j bring "%s"', async (files, runtimes) => {
  expect(await runtimesOf(files)).toBe(runtimes)
})

test("an application with Debian's Node, or with a Dockerfile, gets no other", async () => {
  expect(
    await runtimesOf({ 'package.json': {} }, 'packages: nodejs\nservices: { web: { command: x } }'),
  ).toBe('')
  expect(await runtimesOf({ 'package.json': {} }, 'services: { web: { build: {} } }')).toBe('')
})

test('a service in a folder follows the files above it', async () => {
  expect(
    await runtimesOf(
      { '.nvmrc': '22', 'api/package.json': {} },
      'services: { web: { command: x, cwd: api } }',
    ),
  ).toBe('node-22 npm-10')
})

test('a version that nobody can read names its file', async () => {
  await expect(runtimesOf({ 'package.json': {}, '.nvmrc': 'newest' })).rejects.toMatchObject({
    refusals: [{ code: 'runtime-invalid', ranges: [{ from: '.nvmrc', range: 'newest' }] }],
  })
})

test('the versions that files ask for count only for the languages that come from Debian', () => {
  const files = {
    'pyproject.toml': 'requires-python = ">=3.12"',
    '.python-version': '3.13.1',
    'go.mod': 'go 1.22.0',
  }
  expect(minimumsOf(projectIn(folderWith(files)), ['python3-venv'])).toEqual([
    { language: 'Python', version: '3.12', from: 'pyproject.toml', isWish: false },
    { language: 'Python', version: '3.13', from: '.python-version', isWish: true },
  ])
})

test.each([
  ['Go', '1.19', '1.23', false],
  ['Go', '1.22', '1.25', true],
  ['Python', '3.9', '3.12', false],
  ['Python', '3.13', '3.12', true],
])('%s %s builds code that asks for %s: %s', (language, found, version, doesFit) => {
  expect(fits(found, { language, version, from: '', isWish: false })).toBe(doesFit)
})

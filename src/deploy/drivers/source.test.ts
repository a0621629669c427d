import { execFileSync } from 'node:child_process'
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, expect, test } from 'vitest'
import { readApplication } from '../../application/index.ts'
import { collectSource, compareCommitWithHead } from './source.ts'

const START = process.cwd()
const COMMIT = 'git add -A && git -c user.name=a -c user.email=a@example.org commit -qm a'
const TLS = 'balancer: { frontends: { http: { tls: { certificates: [./tls/] } } } }'

let directory: string

/**
 * Creates a repository next to the directory `outside`. The copies of the code are created next to
 * `outside` too.
 */
beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'source-'))
  mkdirSync(join(directory, 'repository'))
  process.chdir(join(directory, 'repository'))
  sh('git init -q && touch app.js && mkdir ../outside && echo kept >../outside/file')
})
afterEach(() => {
  process.chdir(START)
  rmSync(directory, { recursive: true })
})

function sh(script: string): void {
  execFileSync('sh', ['-ec', script], { stdio: 'pipe' })
}

function collect(yaml: string, isDirty = false) {
  const text = `name: shop\nhosts: [a]\n${yaml}\n${yaml.includes('services') ? '' : 'services: {}'}`
  const folder = join(directory, `code-${readdirSync(directory).length}`)
  const application = readApplication([{ path: 'muster.yaml', text }], {})
  return collectSource(application, { directory: folder, applicationFiles: ['muster.yaml'], isDirty })
}

function filesIn(folder: string): string[] {
  const found = execFileSync('find', ['.', '!', '-type', 'd'], { cwd: folder, encoding: 'utf8' })
  return found.replaceAll('./', '').split('\n').filter(Boolean).sort()
}

function expectOutsideUnchanged(): void {
  expect(filesIn('../outside')).toEqual(['file'])
  expect(readFileSync('../outside/file', 'utf8')).toBe('kept\n')
}

test.for([
  ['include-missing', 'include: [dist]', ':'],
  [
    'submodule-empty',
    '',
    `mkdir lib && git update-index --add --cacheinfo 160000,${'1'.repeat(40)},lib`,
  ],
] as const)('code with a missing part is refused: %s', async ([code, yaml, script]) => {
  sh(`${script} && ${COMMIT}`)
  await expect(collect(yaml)).rejects.toMatchObject({ refusals: [{ code }] })
})

test('a repository cannot write outside the copy through symlinks that resolve differently in the copy', async () => {
  sh(`mkdir -p d/d outside && touch d/d/f outside/marker && ln -s d/d b && ln -s b/../../outside a
    echo 'b export-ignore' >.gitattributes && ${COMMIT}`)
  await expect(collect('include: [b/f, a/marker]')).rejects.toMatchObject({
    refusals: [{ code: 'path-is-link', path: 'b' }],
  })
  expectOutsideUnchanged()
})

test.for([
  { yaml: 'include: [dist]', isDirty: false },
  { yaml: 'include: [dist/in/file, dist/new]', isDirty: false },
  { yaml: '', isDirty: true },
])(
  'files in the working tree replace committed symlinks that are in their way: %j',
  async ({ yaml, isDirty }) => {
    sh(`mkdir dist && ln -s ../../outside dist/in && ln -s ../../outside/new dist/new && ${COMMIT}
    rm dist/* && mkdir dist/in && echo built | tee dist/new >dist/in/file`)
    expect(filesIn((await collect(yaml, isDirty)).code.directory)).toEqual([
      'app.js',
      'dist/in/file',
      'dist/new',
    ])
    expectOutsideUnchanged()
  },
)

test('a directory that was replaced by a symlink is sent as a symlink, without the files behind it', async () => {
  sh(`mkdir data && touch data/file && ${COMMIT} && rm -r data && ln -s ../outside data`)
  expect(filesIn((await collect('', true)).code.directory)).toEqual(['app.js', 'data'])
  expectOutsideUnchanged()
})

test("a submodule's files are sent, and its symlinks remain symlinks", async () => {
  sh(
    `git init -q lib && cd lib && touch a.js && ln -s ../../outside out && ${COMMIT} && cd .. && ${COMMIT}`,
  )
  expect(filesIn((await collect('')).code.directory)).toEqual(['app.js', 'lib/a.js', 'lib/out'])
})

test.for([
  'services: { web: { command: x, env_file: out/file } }',
  'services: { web: { command: x, cwd: out } }',
  'services: { web: { command: x, assets: out/../assets } }',
  'services: { web: { build: { context: out } } }',
  'services: { web: { build: { dockerfile: out/file } } }',
  'services: { web: { image: x, volumes: ["./out:/data:ro"] } }',
  'balancer: { pools: { web: { error_page: out/file } } }',
  'providers: { consul: { token_file: out/file } }',
  TLS,
])('a path that goes through a symlink is refused in %s', async yaml => {
  sh(`ln -s ../outside out && mkdir tls && ln -s ../../outside/file tls/out && ${COMMIT}`)
  await expect(collect(yaml)).rejects.toThrow('path-is-link')
})

test('secret files are kept apart from the code, and an env_file is not sent at all', async () => {
  sh(`mkdir tls && touch tls/a.pem ca.pem .env && ${COMMIT} && touch token`)
  const yaml = `${TLS}
include: [token]
log: { ship: { otlp: { url: "https://a", token_file: token, ca_file: ca.pem } } }
services: { web: { command: x, env_file: [./.env, ../outside/file] } }`
  const source = await collect(yaml)
  expect(filesIn(source.code.directory)).toEqual(['app.js', 'ca.pem'])
  expect([...source.secrets].map(([part, { directory: folder }]) => [part, filesIn(folder)])).toEqual([
    ['balancer-secrets', ['tls/a.pem']],
    ['secrets', ['token']],
  ])
  expectOutsideUnchanged()

  await expect(collect(yaml.replace('[token]', '[]'))).rejects.toThrow('file-not-sent')
})

test('Git LFS pointers are detected, and a changed .gitignore is not reported as uncommitted', async () => {
  sh(`printf 'version https://git-lfs.github.com/spec/v1\\noid sha256:4d7a\\nsize 9\\n' >logo.png && ${COMMIT}
    echo .env.muster >.gitignore && touch new.js`)
  expect((await collect('')).source).toMatchObject({
    lfsPointers: ['logo.png'],
    uncommitted: ['new.js'],
  })
})

test('the running commit is compared with the local commit using the Git history', async () => {
  const commit = (script: string) =>
    String(execFileSync('sh', ['-ec', `${script}; ${COMMIT}; git rev-parse --short HEAD`])).trim()
  const first = commit('touch a')
  const second = commit('touch b')
  expect(await compareCommitWithHead(`${first}-dirty`)).toBe('included')
  sh(`git reset -q --hard ${first}`)
  expect(await compareCommitWithHead(second)).toBe('newer')
  commit('touch c')
  expect([await compareCommitWithHead(second), await compareCommitWithHead('abcdef123')]).toEqual([
    'diverged',
    'unknown',
  ])
  sh('git clone -q --depth 1 "file://$PWD" ../shallow')
  process.chdir('../shallow')
  expect(await compareCommitWithHead(first)).toBe('cut-off')
})

/**
 * Tests a first deploy with the generated `muster.yaml`, over real SSH. Real frameworks are tested in
 * `test/package/gallery.ts`.
 */
import { execFileSync, spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { cpSync, existsSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { DeployTier } from '../../harness/deploy-tier.ts'
import { get } from '../../../src/sandbox/drivers/get.ts'
import { MUSTER } from '../../harness/programs.ts'
import { eventually } from '../../harness/wait.ts'
import { shellQuote } from '../../../src/base/tools/index.ts'
import { folderWith } from '../../support/folder-with.ts'

/** An API server that holds a lock, as a database does, so that a second process can't start. */
const SERVER = `const fs = require('fs')
const file = 'notes.db'
fs.appendFileSync(file, '')
fs.mkdirSync('generated', { recursive: true })
fs.writeFileSync('generated/types.txt', 'a file that is larger than the database, made by ' + process.pid)
const lock = require('net').createServer().listen('\\0shop-lock')
require('http').createServer((request, response) => {
  if (request.method === 'POST') fs.appendFileSync(file, 'x')
  if (request.url === '/api/sign-up') response.statusCode = 500
  if (request.url === '/api/elsewhere') fs.writeFileSync('other.db', 'x')
  const { SOURCE_COMMIT: commit } = process.env
  response.end(JSON.stringify({ node: process.version, commit, count: fs.existsSync(file) && fs.statSync(file).size }))
}).listen(process.env.PORT)`
const DOWN = '\x1b[B'
const BUILD = `const fs = require('fs'), name = 'assets/index-' + fs.readFileSync('../version') + '-12345678.js'
fs.mkdirSync('dist/assets', { recursive: true })
for (const file of ['index.html', name]) fs.writeFileSync('dist/' + file, name)`

type Steps = [question: string, keys: string][]

test('the generated muster.yaml serves a static site, and an API whose data stays on its host', async () => {
  await using fleet = await DeployTier.open([1, 2])
  const { site } = fleet.tier
  const folder = fleet.folderOf('shop')
  const files = {
    'site/package.json': {
      scripts: { build: 'node build.js' },
      dependencies: { vite: 'file:../api' },
    },
    'site/index.html': '',
    'site/build.js': BUILD,
    'api/package.json': { name: 'api', scripts: { start: 'node server.js' } },
    'api/server.js': SERVER,
    'api/.env.example': 'SESSION_SECRET=published',
  }
  cpSync(folderWith(files), folder, { recursive: true })
  const deploy = async (status: number, ...args: string[]) => {
    const ended = await fleet.muster('shop', ['deploy', '--canary-time', '0', ...args])
    expect(ended.status, ended.output).toBe(status)
    return ended.output
  }
  const answer = (status: number, args: string[], steps: Steps) => answerIn(fleet, status, args, steps)
  const api = async (path = '') => JSON.parse((await get(`${site}api${path}`)).body)

  fleet.commit('shop', 'v1')
  const path = join(folder, 'muster.yaml')
  const place = ['--hosts', `${fleet.destination(2)},${fleet.destination(1)}`, '--domain', 'none']
  expect(await deploy(2, ...place)).toMatch(/has unresolved items[^]*several parts/)
  expect(await deploy(2)).toContain('has unresolved items')
  rmSync(path)
  await answer(2, place, [['several parts', '\x03']])
  expect(existsSync(path)).toBe(false)
  const first = await answer(0, place, [
    ['several parts', '\r'],
    ['Which requests', '\r'],
    ['Deploy with this', `${DOWN}\r`],
    ['Which environment variables', 'COLOR=blue\r'],
    ['COLOR: blue', ''],
    ['Only write muster.yaml', '\r'],
    ['Should Muster keep them?', `${DOWN}${DOWN}${DOWN}\r`],
  ])
  expect(first).toMatch(/written these files.*\r\n.*api\/notes\.db.*\r\n.*api\/generated/)
  expect(first, 'the URL must start on a new line (P35)').toMatch(/(\n|\[K)http:\/\/\S+\r\n/)
  expect(readFileSync(path, 'utf8')).toContain('COLOR: blue')

  // Until the files are in a volume, no command may report that everything is fine (P27).
  await fetch(`${site}api`, { method: 'POST' })
  expect(await deploy(0)).toMatch(/would start without this data[^]*data: \[notes\.db, generated\]/)
  const backup = () => fleet.muster('shop', ['backup'])
  expect(await backup()).toMatchObject({
    status: 0,
    output: expect.stringContaining('outside its volumes'),
  })
  await eventually(
    () => fleet.muster('shop', ['status']),
    ({ output }) =>
      /data-outside-volume|outside its volumes/.test(output) && output.includes('muster deploy'),
  )
  await answer(
    0,
    [],
    [
      ['Should Muster keep them?', `${DOWN}\r`],
      ['Select the files', `${DOWN} \r`],
    ],
  )
  expect(readFileSync(path, 'utf8')).toMatch(/data: \[notes\.db\]\n +ephemeral: \[generated\]/)
  expect(await backup()).toMatchObject({ status: 0 })
  expect(await api()).toMatchObject({ count: 1 })
  const commit = execFileSync('git', ['rev-parse', '--short', 'HEAD'], { cwd: folder })
    .toString()
    .trim()
  expect(await api()).toMatchObject({
    node: expect.stringMatching(`^${process.version.split('.')[0]}`),
    commit,
  })
  const script = (await get(`${site}orders/7`)).body

  const hosts = `hosts: [${fleet.destination(1)}, ${fleet.destination(2)}]`
  writeFileSync(
    path,
    readFileSync(path, 'utf8')
      .replace(/^hosts: .*/m, hosts)
      .replace(/^ +hosts: .*\n/m, ''),
  )
  fleet.commit('shop', 'v2')
  let count = 1
  let isOver = false
  const write = async () => {
    for (let isLast = false; !isLast; count++) {
      isLast = isOver
      expect((await fetch(`${site}api`, { method: 'POST' })).status).toBe(200)
      await new Promise(resolve => setTimeout(resolve, 20))
    }
  }
  const deployed = answer(0, [], [['Write hosts', 'y\n']])
  await Promise.all([write(), deployed.finally(() => (isOver = true))])
  expect(await api('/elsewhere')).toMatchObject({ count })
  expect((await get(site)).body).toContain('v2')
  expect((await get(site + script)).status).toBe(200)

  fleet.commit('shop', 'v3')
  expect(await deploy(2)).toContain('data: [notes.db, other.db]')
  const inApi = async (line: string) =>
    (await fleet.muster('shop', ['run', 'api', '--', 'sh', '-c', line])).output
  await answer(0, [], [['Should Muster keep them?', '\r']])
  expect(await inApi('wc -c other.db')).toContain('1 other.db')

  await inApi('echo junk >junk.txt')
  await answer(0, [], [['Should Muster keep them?', `${DOWN}${DOWN}\r`]]) // They aren't data (P39).
  expect(readFileSync(path, 'utf8')).toContain('ephemeral: [generated, junk.txt]')

  // One failed form raises no alert, but the status must still lead to it.
  await fetch(`${site}api/sign-up`, { method: 'POST' })
  await eventually(
    () => fleet.muster('shop', ['status']),
    ({ output }) => output.includes('To see which requests failed, and why, run: muster why'),
  )
  expect((await fleet.muster('shop', ['why'])).output).toMatch(/500 +POST \/api\/sign-up/)

  await inApi('mkdir /tmp/shop; echo x >/tmp/shop/orders.db')
  fleet.commit('shop', 'v4')
  expect(await deploy(2)).toMatch(
    /No volume can keep \/tmp\/shop\/orders.db.*FIRST change the application/,
  )

  // Deploying from a second clone must not generate new secrets while the application, or the data that
  // it left behind, is still on a host.
  const secrets = join(folder, '.env.muster')
  const kept = readFileSync(path)
  const expectNoNewSecret = async () => {
    for (const file of [path, secrets]) rmSync(file, { force: true })
    expect(await deploy(2, ...place)).toContain('if it already uses SHOP_SESSION_SECRET')
    expect(existsSync(secrets)).toBe(false)
  }
  await expectNoNewSecret()
  writeFileSync(path, kept)
  await inApi('rm -r /tmp/shop')
  await deploy(0, '--remove')
  await expectNoNewSecret()
  for (const host of [1, 2]) await fleet.agent(host).process.killAndWait('SIGKILL')
  const usualPlace = 'mount -t tmpfs tmpfs /var/lib && ln -s /run/state /var/lib/muster'
  await fleet.machines.processes(2).exec('sh', '-c', usualPlace)
  await expectNoNewSecret()
})

test.each([
  ['build', { build: 'exit 1', start: 'node server.js' }],
  ['start', { start: 'node missing.js' }],
])('a first deploy whose %s fails points to the settings that may be missing', async (_, scripts) => {
  await using fleet = await DeployTier.open([1])
  const files = { 'package.json': { scripts }, 'server.js': 'process.env.PORT' }
  cpSync(folderWith(files), fleet.folderOf('shop'), { recursive: true })
  fleet.commit('shop', 'v1')
  const place = ['--hosts', fleet.destination(1), '--domain', 'none']
  expect(await fleet.muster('shop', ['deploy', ...place])).toMatchObject({
    status: 1,
    output: expect.stringContaining('README.md#if-the-first-deploy-fails'),
  })
})

test('a build that lacks a header names the Debian package, even if much output follows (P35)', async () => {
  await using fleet = await DeployTier.open([1])
  const build = 'echo "a.c:1:10: fatal error: pyconfig.h: No such file or directory"; seq 200; exit 1'
  const services = { web: { build, command: 'sleep 1000' } }
  const file = JSON.stringify({ name: 'shop', hosts: [fleet.destination(1)], services })
  cpSync(folderWith({ 'muster.yaml': file }), fleet.folderOf('shop'), { recursive: true })
  fleet.commit('shop', 'v1')
  expect(await fleet.muster('shop', ['deploy'])).toMatchObject({
    status: 1,
    output: expect.stringContaining('Add python3-dev to "packages"'),
  })
})

test('a .env.muster file that is tracked by git is refused', () => {
  const cwd = folderWith({ 'index.html': '', '.env.muster': 'KEY=published' })
  execFileSync('sh', ['-c', 'git init -q && git add .'], { cwd })
  const { status, stderr } = spawnSync(process.execPath, [MUSTER, 'deploy', '--dry-run'], { cwd })
  expect([status, String(stderr)]).toEqual([
    2,
    expect.stringContaining('.env.muster is tracked by git'),
  ])
})

test('the generated muster.yaml is based on the files that a deploy sends (P31)', () => {
  const cwd = folderWith({
    'index.php': '',
    'composer.json': {},
    '.env.example': 'TITLE=Wiki',
    '.gitattributes': 'composer.json export-ignore\n.env.example export-ignore',
  })
  const script = 'git init -q && git add . && git -c user.name=a -c user.email=a@b commit -qm a'
  execFileSync('sh', ['-c', `${script} && echo 'worker: php work.php' >Procfile`], { cwd })
  const propose = (...args: string[]) =>
    spawnSync(process.execPath, [MUSTER, 'deploy', '--dry-run', ...args], { cwd, encoding: 'utf8' })
  const { stdout, stderr } = propose()
  expect(stdout).toContain('TITLE: Wiki')
  expect(stdout).not.toMatch(/composer|work\.php/)
  expect(stderr).toContain('ignores your changes to Procfile')
  expect(propose('--dirty').stdout).toContain('work.php')
})

test("if two hosts wrote the same files, one host's files stay in use and the other's are saved in a snapshot", async () => {
  await using fleet = await DeployTier.open([1, 2])
  const a = fleet.destination(1)
  const b = fleet.destination(2)
  const web = { command: 'mkdir -p store; echo a >store/notes.db; exec node server.js', domains: '*' }
  const files = {
    'server.js':
      "require('http').createServer((_, response) => response.end()).listen(process.env.PORT)",
    'muster.yaml': JSON.stringify({ name: 'shop', hosts: [a, b], balancers: [a], services: { web } }),
  }
  cpSync(folderWith(files), fleet.folderOf('shop'), { recursive: true })
  fleet.commit('shop', 'v1')
  await answerIn(
    fleet,
    0,
    [],
    [
      ['Should Muster keep them?', '\r'],
      ['Which host has', '\r'],
    ],
  )
  const { output, status } = await fleet.muster('shop', ['backup', '--list'])
  expect([status, output]).toEqual([0, expect.stringContaining('written:processes')])
  const backup = await fleet.muster('shop', ['backup'])
  expect(backup.status, backup.output).toBe(0)

  // If the search for written files fails, that must not be mistaken for finding no files.
  await fleet.muster('shop', [
    'run',
    'web',
    '--',
    'sh',
    '-c',
    'for n in $(seq 1001); do echo >note-$n.txt; done',
  ])
  const [, id = ''] =
    /^(\w+) +written:ALL .* [1-9]\S* MiB/m.exec((await fleet.muster('shop', ['backup'])).output) ?? []
  const directory = `${folderWith({})}/written`
  await fleet.muster('shop', ['volumes', 'export', 'written:ALL', directory, '--snapshot', id])
  expect(existsSync(`${directory}/processes/code/note-1001.txt`)).toBe(true)
})

/**
 * Runs a deploy in a terminal, and returns its output. Each step waits for a question, and then sends
 * its keystrokes.
 */
async function answerIn(fleet: DeployTier, status: number, args: string[], steps: Steps) {
  const line = fleet
    .commandOf('shop', ['deploy', '--canary-time', '0', ...args])
    .map(shellQuote)
    .join(' ')
  const child = spawn('script', ['-qec', `stty cols 400 rows 50; exec ${line}`, '/dev/null'])
  onTestFinished(() => void child.kill())
  const closed = once(child, 'close')
  let output = ''
  let seen = 0
  child.stdout.on('data', text => (output += text))
  for (const [question, keys] of steps) {
    await eventually(
      () => output,
      text => text.includes(question, seen),
    )
    seen = output.indexOf(question, seen)
    child.stdin.write(keys)
  }
  expect((await closed)[0], output).toBe(status)
  return output
}

test('files in DATA_DIR are backed up with a warning until their service has the `data` setting (S73)', async () => {
  await using fleet = await DeployTier.open([1])
  const deploy = async (more: object) => {
    const web = {
      command: 'echo a >>$DATA_DIR/notes; exec sleep 1000',
      restart: { stable: '1s' },
      ...more,
    }
    const file = JSON.stringify({ name: 'shop', hosts: [fleet.destination(1)], services: { web } })
    cpSync(folderWith({ 'muster.yaml': file }), fleet.folderOf('shop'), { recursive: true })
    fleet.commit('shop', 'v1')
    expect(await fleet.muster('shop', ['deploy', '--canary-time', '0'])).toMatchObject({ status: 0 })
    return await fleet.muster('shop', ['backup'])
  }
  expect(await deploy({})).toMatchObject({
    status: 0,
    output: expect.stringMatching(
      /written:ALL .* 4 KiB[^]*data: true|data: true[^]*written:ALL .* 4 KiB/,
    ),
  })
  const backup = await deploy({ data: true })
  expect(backup.status, backup.output).toBe(0)
})

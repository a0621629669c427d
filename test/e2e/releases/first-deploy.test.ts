/** A first deploy with the proposed file, over real SSH. `test/package/gallery.ts` has the real frameworks. */
import { execFileSync } from 'node:child_process'
import { cpSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { DeployTier } from '../../../lab/harness/deploy-tier.ts'
import { get } from '../../../lab/harness/get.ts'
import { folderWith } from '../../support/folder-with.ts'

/** Its lock keeps a second process from starting, as that of a database does. */
const SERVER = `const fs = require('fs')
const file = 'notes.db' // node:sqlite
const lock = require('net').createServer().listen('\\0shop-lock')
require('http').createServer((request, response) => {
  if (request.method === 'POST') fs.appendFileSync(file, 'x')
  if (request.url === '/api/elsewhere') fs.writeFileSync('other' + '.d' + 'b', 'x')
  const { SOURCE_COMMIT: commit } = process.env
  response.end(JSON.stringify({ node: process.version, commit, count: fs.existsSync(file) && fs.statSync(file).size }))
}).listen(process.env.PORT)`
const BUILD = `const fs = require('fs'), name = 'assets/index-' + fs.readFileSync('../version') + '-12345678.js'
fs.mkdirSync('dist/assets', { recursive: true })
for (const file of ['index.html', name]) fs.writeFileSync('dist/' + file, name)`

test('the proposed file serves a static site, and an API whose data stays on its host', async () => {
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
  }
  cpSync(folderWith(files), folder, { recursive: true })
  const deploy = async (status: number, ...args: string[]) => {
    const ended = await fleet.muster('shop', ['deploy', '--watch-for', '0', ...args])
    expect(ended.status, ended.output).toBe(status)
    return ended.output
  }
  const api = async (path = '') => JSON.parse((await get(`${site}api${path}`)).body)

  fleet.commit('shop', 'v1')
  await deploy(0, '--hosts', `${fleet.destination(2)},${fleet.destination(1)}`, '--domain', 'none')
  const commit = execFileSync('git', ['rev-parse', '--short', 'HEAD'], { cwd: folder })
    .toString()
    .trim()
  expect(await api()).toMatchObject({ node: expect.stringMatching(/^v26\./), commit })
  const script = (await get(`${site}orders/7`)).body

  const path = join(folder, 'muster.yaml')
  const hosts = `hosts: [${fleet.destination(1)}, ${fleet.destination(2)}]`
  writeFileSync(path, readFileSync(path, 'utf8').replace(/^hosts: .*/m, hosts))
  fleet.commit('shop', 'v2')
  let [count, isOver] = [0, false]
  const write = async () => {
    for (let isLast = false; !isLast; count++) {
      isLast = isOver
      expect((await fetch(`${site}api`, { method: 'POST' })).status).toBe(200)
      await new Promise(resolve => setTimeout(resolve, 20))
    }
  }
  await Promise.all([write(), deploy(0).finally(() => (isOver = true))])
  expect(await api('/elsewhere')).toMatchObject({ count })
  expect((await get(site)).body).toContain('v2')
  expect((await get(site + script)).status).toBe(200)

  fleet.commit('shop', 'v3')
  expect(await deploy(2)).toContain('data: [notes.db, other.db]')
  const inApi = async (line: string) =>
    (await fleet.muster('shop', ['run', 'api', '--', 'sh', '-c', line])).output
  writeFileSync(path, readFileSync(path, 'utf8').replace('data: [', 'data: [other.db, '))
  await deploy(0)
  expect(await inApi('wc -c other.db')).toContain('1 other.db')
})

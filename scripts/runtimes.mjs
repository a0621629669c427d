// node scripts/runtimes.mjs
//
// Downloads the versions of Node and npm that `muster deploy` gives an application by default, unless
// they are already in node_modules/.cache/runtimes. Tests have no network access, so `muster deploy`
// gets them from that directory during tests.
import { execFileSync } from 'node:child_process'
import { existsSync, mkdirSync, readFileSync } from 'node:fs'
import { resolve } from 'node:path'

const { lts, integrity } = JSON.parse(
  readFileSync(resolve(import.meta.dirname, '../packaging/node.json'), 'utf8'),
)
const cwd = resolve(import.meta.dirname, '../node_modules/.cache/runtimes')
// Also download this machine's major version of Node, because a first deploy writes that version to
// `muster.yaml`.
const own = `node-linux-${process.arch}@${Number.parseInt(process.versions.node, 10)}.`
const missing = [
  `node-linux-${process.arch}@${lts}`,
  ...Object.keys(integrity).filter(name => name.startsWith('npm@') || name.startsWith(own)),
].filter(name => !existsSync(`${cwd}/${name.replace('@', '-')}.tgz`))
mkdirSync(cwd, { recursive: true })
if (missing.length > 0)
  execFileSync('npm', ['pack', '--loglevel=error', ...missing], {
    cwd,
    stdio: ['ignore', 'ignore', 'inherit'],
  })

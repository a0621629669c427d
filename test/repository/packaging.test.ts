/** The files of the Debian package. `npm run test:slow -- package` installs the package. */
import { execFileSync } from 'node:child_process'
import { mkdtempSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { resolve } from 'node:path'
import { afterEach, expect, test } from 'vitest'
import { programPath } from '../../lab/harness/programs.ts'
import { loadConfig } from '../../src/config/index.ts'
import { temporaryDirectory } from '../support/drivers/site.ts'
import { endAll } from '../support/index.ts'

const PACKAGING = resolve(import.meta.dirname, '../../packaging')

afterEach(endAll)

test('the example configuration of the package is valid', () => {
  const config = loadConfig({ files: [{ kind: 'file', path: resolve(PACKAGING, 'muster.yaml') }] })
  expect(config.services.map(({ name }) => name)).toEqual(['web'])
  expect(config.warnings).toEqual([])
})

test("a shell can read the package's scripts", () => {
  const scripts = readdirSync(PACKAGING).filter(name => /^p(re|ost)/.test(name))
  expect(scripts).toEqual(['postinst', 'postrm', 'prerm'])
  for (const name of scripts) execFileSync('sh', ['-n', resolve(PACKAGING, name)])
})

test('the unit restricts its processes, and takes no message of a service', { tags: 'system' }, () => {
  const unit = resolve(PACKAGING, '../examples/service-managers/muster.service')
  // The threshold is ten times the exposure. A unit without restrictions has 9.8.
  execFileSync(programPath('systemd-analyze'), ['security', '--offline=true', '--threshold=70', unit])
  expect(readFileSync(unit, 'utf8')).toMatch(/^NotifyAccess=main$/m)
})

test("no other user can change the installer while it runs, whatever the laptop's modes are", {
  tags: 'system',
}, () => {
  const programs = temporaryDirectory()
  const folder = mkdtempSync(`${programs}/muster-`)
  const files = 'bin/muster dist/licenses.txt package.json package/bin/node'
  const unpack = `cp -r ${PACKAGING} . && mkdir -p bin dist package/bin examples && touch ${files} &&
    cp -r ${PACKAGING}/../examples/service-managers examples && chmod -R 777 ./*`
  execFileSync('sh', ['-c', unpack], { cwd: folder })
  writeFileSync(`${programs}/apt-get`, '#!/bin/sh\nfind . -perm /022 ! -type l >&3\n', { mode: 0o755 })
  const env = { PATH: `${programs}:${process.env['PATH']}` }
  const install = `sh ${folder}/packaging/install.sh 1.0.0 3>&1 >/dev/null`
  expect(execFileSync('sh', ['-c', install], { env, encoding: 'utf8' })).toBe('')
})

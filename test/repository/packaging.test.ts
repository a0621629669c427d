/** The files of the Debian package. `npm run test:package` installs the package. */
import { execFileSync } from 'node:child_process'
import { readdirSync, readFileSync } from 'node:fs'
import { resolve } from 'node:path'
import { expect, test } from 'vitest'
import { programPath } from '../../lab/harness/programs.ts'
import { loadConfig } from '../../src/config/index.ts'

const PACKAGING = resolve(import.meta.dirname, '../../packaging')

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

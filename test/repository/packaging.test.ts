/**
 * Tests the files of the Debian package. Installing the package is tested by
 * `npm run test:slow -- package`.
 */
import { execFileSync } from 'node:child_process'
import { mkdtempSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { resolve } from 'node:path'
import { afterEach, expect, test } from 'vitest'
import { programPath } from '../harness/programs.ts'
import { loadConfig } from '../../src/config/index.ts'
import { temporaryDirectory } from '../support/drivers/site.ts'
import { folderWith } from '../support/folder-with.ts'
import { endAll } from '../support/index.ts'

const PACKAGING = resolve(import.meta.dirname, '../../packaging')

afterEach(endAll)

test('the example configuration of the package is valid', () => {
  const config = loadConfig({ files: [{ kind: 'file', path: resolve(PACKAGING, 'muster.yaml') }] })
  expect(config.services.map(({ name }) => name)).toEqual(['web'])
  expect(config.warnings).toEqual([])
})

test("the package's maintainer scripts have valid shell syntax", () => {
  const scripts = readdirSync(PACKAGING).filter(name => /^p(re|ost)/.test(name))
  expect(scripts).toEqual(['postinst', 'postrm', 'preinst', 'prerm'])
  for (const name of scripts) execFileSync('sh', ['-n', resolve(PACKAGING, name)])
})

test('the systemd unit restricts its processes, and accepts no notifications from services', {
  tags: 'system',
}, () => {
  const unit = resolve(PACKAGING, '../examples/service-managers/muster.service')
  // `--threshold=70` allows an exposure score of up to 7.0. A unit without restrictions scores 9.8.
  execFileSync(programPath('systemd-analyze'), ['security', '--offline=true', '--threshold=70', unit])
  expect(readFileSync(unit, 'utf8')).toMatch(/^NotifyAccess=main$/m)
})

test("no other user can change the installer while it runs, whatever file modes it had on the user's machine", {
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

/**
 * Purges the package from a host that has a WireGuard tunnel and these files in /var/lib/muster.
 * Returns the lines that the purge printed, followed by everything that is left on the host.
 */
function purge(files: readonly string[], setup = ''): string[] {
  const root = folderWith({
    ...Object.fromEntries(files.map(path => [`lib/muster/${path}`, 'x'])),
    'etc/muster/muster.yaml': '',
    'etc/wireguard/muster.key': '',
    'etc/wireguard/muster.conf':
      '# muster deploy writes this file.\nPostUp = ip route replace unreachable 10.213.213.0/24 metric 4096\n',
  })
  const script = `mount -t tmpfs tmpfs /run; mount -t tmpfs tmpfs /var/lib; cp -r lib /var; mount --bind etc /etc
    ip link add muster type bridge; ip route add unreachable 10.213.213.0/24 metric 4096
    (cd /var/lib/muster; ${setup})
    sh "$0" purge 2>&1 | grep -v deb-systemd-helper || :
    find /var/lib /etc -path '*muster*' '(' -type f -o -empty ')' | LC_ALL=C sort
    ip route; ip link show type bridge`
  const args = ['--mount', '--net', 'sh', '-ec', script, `${PACKAGING}/postrm`]
  const output = execFileSync('unshare', args, { cwd: root, encoding: 'utf8' })
  return output.replaceAll('/var/lib/muster/apps/shop/', '').split('\n').filter(Boolean)
}

test('a purge keeps all data, says where it is, and leaves nothing else', { tags: 'root' }, () => {
  const others = [
    'keyring',
    'apps/.ballast/large',
    'apps/shop/releases/a.json',
    'apps/shop/trees/a/code',
  ]
  expect(purge(others, 'mkdir apps/shop/data')).toEqual([])

  const kept = [
    'data.muster-staging/replaced/files/notes.db',
    'data/notes.db',
    'volumes.json',
    'volumes/snapshots/1/files/old',
  ]
  const layers = [
    'a.1/current/home/key',
    'b.2/current/app/copied',
    'c.3/files/old',
    'c.3/aside',
    'build/files/cache',
  ]
  const files = [...kept, 'aside/old/file', ...layers.map(path => `layers/${path}`)]
  const setup = `cd apps/shop/layers; ln -s a.1 a; ln -s current/app b.2/files; cd a.1; mkdir files work current/app
    mount -t overlay -o lowerdir=../../trees/a,upperdir=files,workdir=work overlay current/app; echo x >current/app/page`
  expect(purge([...others, ...files.map(path => `apps/shop/${path}`)], setup)).toEqual([
    ...['aside', 'data', 'data.muster-staging', 'volumes', 'volumes.json'].map(
      path => `muster: kept data: ${path}`,
    ),
    'aside/old/file',
    'aside/processes.a.1/files/page',
    'aside/processes.a.1/home/key',
    'aside/processes.b.2/files/copied',
    ...kept,
  ])
})

/** The files of this installation of Muster, which `muster deploy` sends to the hosts. */
import { createHash } from 'node:crypto'
import { readdirSync, readFileSync } from 'node:fs'
import { findInstallDirectory, readScript } from '../../../base/tools/index.ts'
import type { ServerFiles } from '../../../application/index.ts'

/**
 * The lock file that is held while installing packages on a host or setting it up. The scripts in
 * `packaging` use the same lock.
 */
export const INSTALL_LOCK = '/run/muster-install.lock'

/**
 * Returns a hash that distinguishes two builds of the same Muster version. Of the bundled code, only
 * the main file is hashed, because it refers to all other files by their hashes.
 */
export function computeBuildDigest(): string {
  const scripts = readdirSync(`${findInstallDirectory()}/packaging/scripts`).sort().map(readScript)
  return createHash('sha256')
    .update(readFileSync(`${findInstallDirectory()}/dist/main.js`))
    .update(scripts.join(''))
    .digest('hex')
    .slice(0, 12)
}

export function readWebServerFiles(): ServerFiles {
  const read = (name: string) =>
    readFileSync(`${findInstallDirectory()}/packaging/servers/${name}`, 'utf8')
  return {
    'static.sh': read('paths.sh') + read('static.sh'),
    'nginx.conf': read('nginx.conf'),
    'php.sh': read('paths.sh') + read('php.sh'),
    'apache.conf': read('apache.conf'),
  }
}

/**
 * Returns the directory in which the manual is installed. Messages need this full path, because the
 * user's repository doesn't contain the manual.
 */
export function manualDirectory(): string {
  return `${findInstallDirectory()}/docs`
}

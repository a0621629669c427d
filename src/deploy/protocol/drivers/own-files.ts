/** The files of this installation of Muster, which `muster deploy` sends to the hosts. */
import { createHash } from 'node:crypto'
import { readdirSync, readFileSync } from 'node:fs'
import { ownFolder, scriptText } from '../../../base/tools/index.ts'
import type { ServerFiles } from '../../../application/index.ts'

/** The lock of whoever installs packages on a host, or sets it up. The scripts in `packaging` take it, too. */
export const INSTALL_LOCK = '/run/muster-install.lock'

/** Tells two builds of one version apart. The main file names all others by their hashes. */
export function ownDigest(): string {
  const scripts = readdirSync(`${ownFolder()}/packaging/scripts`).sort().map(scriptText)
  return createHash('sha256')
    .update(readFileSync(`${ownFolder()}/dist/main.js`))
    .update(scripts.join(''))
    .digest('hex')
    .slice(0, 12)
}

export function readServerFiles(): ServerFiles {
  const read = (name: string) => readFileSync(`${ownFolder()}/packaging/servers/${name}`, 'utf8')
  return {
    'static.sh': read('paths.sh') + read('static.sh'),
    'nginx.conf': read('nginx.conf'),
    'php.sh': read('paths.sh') + read('php.sh'),
    'apache.conf': read('apache.conf'),
  }
}

/** Returns the folder of the manual. The user's own repository does not have its pages. */
export function manualFolder(): string {
  return `${ownFolder()}/docs`
}

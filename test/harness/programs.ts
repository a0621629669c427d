/** The paths of the programs that tests run. */
import { existsSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { PermanentError } from './wait.ts'

export { MUSTER, WEBAPP, WORKERS_APP } from '../../src/sandbox/index.ts'

export const ROOT = resolve(import.meta.dirname, '../..')

/** An application with a limited number of workers and with WebSockets, which hangs on SIGUSR2. */
export const SCALE_APP = join(ROOT, 'test/harness/scale-app.mjs')
/** An application with long downloads and uploads. */
export const TRANSFER_APP = join(ROOT, 'test/harness/transfer-app.mjs')
/** A version of the sample application that has no sessions and starts faster. */
export const PLAIN_WEBAPP = join(ROOT, 'test/harness/plain-webapp.mjs')

/** The application that tests deploy. */
export const SHOP_APP = join(ROOT, 'test/harness/shop-app.cjs')
/** An application that uses almost no resources, for tests that run many instances. */
export const TINY_APP = join(ROOT, 'test/harness/tiny-app.pl')

/** The directory that scripts/runtimes.mjs downloads to. */
export const RUNTIMES = join(ROOT, 'node_modules/.cache/runtimes')

/** The certificate authority that scripts/pebble.sh builds. */
export const PEBBLE = join(ROOT, 'node_modules/.cache/pebble/pebble')

/**
 * Returns the path of a program from a Debian package.
 * @throws If the program is missing, with instructions for installing it.
 */
export function programPath(name: string): string {
  const found = [...(process.env['PATH'] ?? '').split(':'), '/usr/sbin', '/sbin']
    .map(dir => join(dir, name))
    .find(existsSync)
  if (found === undefined)
    throw new PermanentError(
      `${name} is missing: apt-get install ${name} (scripts/packages.txt has the list)`,
    )
  return found
}

/** Paths of the bundled programs that a sandbox runs. */
import { join, resolve } from 'node:path'

/**
 * The root of the repository or the installed package. The same relative path works in the bundle,
 * because `dist/chunks` is at the same depth as this directory.
 */
const ROOT = resolve(import.meta.dirname, '../..')

/** The `muster` command, which runs the build in `dist/`. */
export const MUSTER = join(ROOT, 'bin/muster')
/** The build of `drivers/apps/webapp`, a sample application with sessions and a WebSocket echo. */
export const WEBAPP = join(ROOT, 'dist/webapp.js')
/**
 * The build of `drivers/apps/workers.ts`, a sample application with worker slots that needs almost no
 * CPU time.
 */
export const WORKERS_APP = join(ROOT, 'dist/workers-app.js')
/** The build of `drivers/apps/delay-relay.ts`. */
export const DELAY_RELAY = join(ROOT, 'dist/delay-relay.js')

/** The service `web` with `scale`, whose replicas run `workers-app.ts`. */
import { join } from 'node:path'
import { WORKERS_APP } from './programs.ts'
import { linesOf, type Tier } from './tier.ts'
import type { AppStart } from './workers-app.ts'

/** One replica answers at most 20 requests a second. */
const WORKERS = 4
const WORK_MS = 200

/** A check that needs no worker, so that a full replica passes it. */
export const WORKERS_CHECK = { http: '/health' }

/** The settings of the application. @param directory gets its files */
export function workersEnv(directory: string): Record<string, string> {
  return {
    WORKERS: String(WORKERS),
    WORK_MS: String(WORK_MS),
    SERVER_LEDGER: join(directory, 'web.ledger'),
    SERVER_STARTS: join(directory, 'starts'),
  }
}

/** The section `services` of a host. @param scale without `concurrency` */
export function workersServices(tier: Tier, name: string, host: number, scale: object): object {
  const web = {
    command: [process.execPath, WORKERS_APP],
    env: { ...workersEnv(tier.directory), HOST: tier.ip(host), SERVER_NAME: name },
    pool: 'web',
    port: 'auto',
    ready: WORKERS_CHECK,
    scale: { ...scale, concurrency: WORKERS },
  }
  return { web }
}

/** All replicas that have listened so far, in this order. */
export function startsIn(directory: string): AppStart[] {
  return linesOf(join(directory, 'starts')).map(line => JSON.parse(line) as AppStart)
}

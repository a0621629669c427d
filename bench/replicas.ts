/** Observes the replicas of the test application `WORKERS_APP` from a client's point of view. */
import { setTimeout as pause } from 'node:timers/promises'
import { get } from '../src/sandbox/drivers/get.ts'
import { WORKERS_APP } from '../test/harness/programs.ts'
import { ScaleTier } from '../test/harness/scale-tier.ts'
import { until } from '../test/harness/wait.ts'
import type { AppStart } from '../src/sandbox/drivers/apps/workers.ts'

/** One replica answers at most 20 requests a second. */
const WORKERS = 4
const WORK_MS = 200
const ASK_EVERY_MS = 20

export interface SeenReplica extends AppStart {
  /** The time of the replica's first response through the load balancer. */
  readonly seenAtMs: number
}

/** Starts a load balancer and three hosts that share the service's replicas. */
export function startTier(scale: object, containers = false): Promise<ScaleTier> {
  return ScaleTier.start({
    hosts: 3,
    scale: { ...scale, concurrency: WORKERS },
    containers,
    webapp: WORKERS_APP,
    env: { WORKERS: String(WORKERS), WORK_MS: String(WORK_MS) },
  })
}

/** Sends 50 requests a second, and notes each replica that answers. */
export class ReplicaWatch implements Disposable {
  /** In the order of their first responses. */
  readonly seen: SeenReplica[] = []
  readonly #timer: NodeJS.Timeout

  constructor(site: string) {
    // Requests fail while the tier starts.
    this.#timer = setInterval(() => void this.#ask(site).catch(() => undefined), ASK_EVERY_MS)
  }

  /** Waits until `count` replicas have responded, and returns them. */
  async first(count: number): Promise<SeenReplica[]> {
    await until(() => this.seen.length >= count, `${count} replicas have answered`)
    return this.seen.slice(0, count)
  }

  [Symbol.dispose](): void {
    clearInterval(this.#timer)
  }

  async #ask(site: string): Promise<void> {
    const replica = await askReplica(site)
    if (!this.seen.some(({ name }) => name === replica.name)) this.seen.push(replica)
  }
}

/** Sends one request that needs no worker. @throws if no replica answers */
export async function askReplica(url: string): Promise<SeenReplica> {
  const { status, body } = await get(url)
  if (status !== 200) throw new Error(`${url} answers with status ${status}`)
  return { ...(JSON.parse(body) as AppStart), seenAtMs: Date.now() }
}

/** Returns the application's own startup time, from the start of its process until it listens. */
export function startMsOf({ startedAtMs, listeningAtMs }: AppStart): number {
  return listeningAtMs - startedAtMs
}

/**
 * Waits for `ms` plus a random time of up to one second, so that the rounds don't all start at the same
 * phase of the periodic checks and traffic counts.
 */
export function pauseAbout(ms: number): Promise<void> {
  return pause(ms + Math.random() * 1000)
}

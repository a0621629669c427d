import type { SavedService } from './drivers/state-file.ts'

/** A new host takes the deploys that it hears of in this time as its own. Its clock may be behind. */
const NEW_MS = 30_000
/** A deploy's number is near the seconds of the wall clock. A much higher one is forged, and nothing could follow it. */
const AHEAD_SECONDS_MAX = 7 * 86_400

/** Knows whether this host has missed a deploy of one service. */
export class DeployNumbers {
  #took: number
  #complete: number
  readonly #newUntilMs: number

  /** @param saved undefined if the service is new on this host. Then it has the present version */
  constructor(saved: Pick<SavedService, 'took' | 'complete'> | undefined, wallMs: number) {
    this.#took = saved?.took ?? Math.floor(wallMs / 1_000)
    this.#complete = saved?.complete ?? 0
    this.#newUntilMs = saved === undefined ? wallMs + NEW_MS : 0
  }

  get isOutdated(): boolean {
    return this.#took < this.#complete
  }

  /** The number of the last complete deploy. 0: none. */
  get complete(): number {
    return this.#complete
  }

  /** This host has got the version of a deploy, which may still fail on others. */
  take(deploy: number): void {
    this.#took = Math.max(deploy, this.#complete)
  }

  /** Notes a complete deploy. */
  hear(deploy: number, wallMs: number): void {
    if (deploy > wallMs / 1_000 + AHEAD_SECONDS_MAX) return
    this.#complete = Math.max(this.#complete, deploy)
    if (wallMs < this.#newUntilMs) this.#took = Math.max(this.#took, deploy)
  }

  saved(): Pick<SavedService, 'took' | 'complete'> {
    return { took: this.#took, complete: this.#complete }
  }
}

import { highestDeploy, isBelievableDeploy, type OwnService, type Share } from '../placement/index.ts'
import type { SavedService } from './saved-state.ts'

type Saved = Pick<SavedService, 'took' | 'complete' | 'isDeploying'>

/** A new host may hear of the ring's last deploy for this long. */
const NEW_MS = 30_000

/** Knows whether this host has missed a deploy of one service. */
export class DeployNumbers {
  /** A deploy has begun or failed, and none has proved its version since. */
  isDeploying: boolean
  #took: number
  #complete: number
  #newUntilMs: number

  /** @param saved undefined if the service is new on this host. Then it has the present version */
  constructor(saved: Saved | undefined, wallMs: number) {
    this.#complete = saved?.complete ?? 0
    this.#took = saved?.took ?? this.present(wallMs)
    this.isDeploying = saved?.isDeploying ?? false
    this.#newUntilMs = saved === undefined ? wallMs + NEW_MS : 0
  }

  /** Returns the number of a version that is put in place now, without a deploy. */
  present(wallMs: number): number {
    return Math.max(this.#complete, Math.floor(wallMs / 1_000))
  }

  /** This host has got the version of a deploy, which may still fail on others. */
  take(deploy: number, wallMs: number): void {
    if (isBelievableDeploy(deploy, wallMs)) this.#took = Math.max(this.#took, deploy)
  }

  /** Notes a complete deploy that this host has taken part in. */
  finish(deploy: number, wallMs: number): void {
    this.take(deploy, wallMs)
    this.#noteComplete([deploy], wallMs)
  }

  /** Notes the complete deploys that other hosts tell of. */
  hear(shares: readonly Share[], wallMs: number): void {
    const deploys = shares.map(({ deploy }) => deploy)
    this.#noteComplete(deploys, wallMs)
    // A new host has missed nothing that was before its first contact, even if its clock is behind.
    if (wallMs < this.#newUntilMs) this.#took = Math.max(this.#took, this.#complete)
    if (shares.some(({ deploy, took }) => deploy + took > 0)) this.#newUntilMs = 0
  }

  forPlacement(): Pick<OwnService, 'isOutdated' | 'isDeploying' | 'deploy' | 'took'> {
    return {
      isOutdated: this.#took < this.#complete,
      isDeploying: this.isDeploying,
      deploy: this.#complete,
      took: this.#took > this.#complete ? this.#took : 0,
    }
  }

  saved(): Saved {
    return { took: this.#took, complete: this.#complete, isDeploying: this.isDeploying }
  }

  #noteComplete(deploys: readonly number[], wallMs: number): void {
    const complete = highestDeploy(deploys, wallMs)
    if (complete <= this.#complete) return
    this.#complete = complete
    this.isDeploying = false
  }
}

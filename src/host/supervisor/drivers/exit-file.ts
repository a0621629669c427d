import { readFileSync, rmSync, writeFileSync } from 'node:fs'
import { bootId, type Log, messageOf } from '../../../base/tools/index.ts'
import type { ServiceReason } from '../reason.ts'
import { computeSpecHash, type ServiceSpec } from '../spec.ts'

export interface ServiceExit {
  readonly reason: ServiceReason
  /** When the service exited, in milliseconds since the Unix epoch. */
  readonly at: number
}

/**
 * A file that tells the next agent that a service has exited and must not be started again. It is only
 * valid until the next boot, and only while the service's settings stay the same.
 */
export class ExitFile {
  readonly #path: string
  readonly #log: Log

  constructor(path: string, log: Log) {
    this.#path = path
    this.#log = log
  }

  read(spec: ServiceSpec): ServiceExit | undefined {
    try {
      const { holdsFor, reason, at } = JSON.parse(readFileSync(this.#path, 'utf8'))
      const isValid = holdsFor === computeValidityKey(spec) && typeof reason.code === 'string' && at > 0
      return isValid ? { reason, at } : undefined
    } catch {
      return undefined // The file is missing or damaged.
    }
  }

  /** Saves how and when the service exited, or deletes the file if `end` is undefined. */
  save(spec: ServiceSpec, end: ServiceExit | undefined): void {
    try {
      if (end === undefined) rmSync(this.#path, { force: true })
      else
        writeFileSync(this.#path, JSON.stringify({ ...end, holdsFor: computeValidityKey(spec) }), {
          mode: 0o600,
        })
    } catch (failure) {
      const fields = { path: this.#path, error: messageOf(failure) }
      this.#log.warn(
        fields,
        'cannot record whether a service exited; the next agent may start it again',
      )
    }
  }
}

function computeValidityKey(spec: ServiceSpec): string {
  const { when, stop_on, success } = spec.restart
  return JSON.stringify([bootId(), computeSpecHash(spec), spec.before, when, stop_on, success])
}

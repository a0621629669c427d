import { readFileSync, rmSync, writeFileSync } from 'node:fs'
import { bootId, type Log, messageOf } from '../../../base/tools/index.ts'
import type { ServiceReason } from '../reason.ts'
import { hashOf, type ServiceSpec } from '../spec.ts'

export interface End {
  readonly reason: ServiceReason
  /** The time of the end, in milliseconds since 1970. */
  readonly at: number
}

/**
 * A file that tells the next agent that a service has ended, and must not start again. It is valid until
 * the next boot, and only while the service's settings stay the same.
 */
export class EndFile {
  readonly #path: string
  readonly #log: Log

  constructor(path: string, log: Log) {
    this.#path = path
    this.#log = log
  }

  read(spec: ServiceSpec): End | undefined {
    try {
      const { holdsFor, reason, at } = JSON.parse(readFileSync(this.#path, 'utf8'))
      const isValid = holdsFor === scopeOf(spec) && typeof reason.code === 'string' && at > 0
      return isValid ? { reason, at } : undefined
    } catch {
      return undefined // missing or damaged
    }
  }

  /** Saves how the service has ended. If `end` is undefined, deletes the file. */
  save(spec: ServiceSpec, end: End | undefined): void {
    try {
      if (end === undefined) rmSync(this.#path, { force: true })
      else
        writeFileSync(this.#path, JSON.stringify({ ...end, holdsFor: scopeOf(spec) }), { mode: 0o600 })
    } catch (failure) {
      const fields = { path: this.#path, error: messageOf(failure) }
      this.#log.warn(
        fields,
        'cannot record whether a service exited; the next agent may start it again',
      )
    }
  }
}

function scopeOf(spec: ServiceSpec): string {
  const { when, stop_on, success } = spec.restart
  return JSON.stringify([bootId(), hashOf(spec), spec.before, when, stop_on, success])
}

import { closeSync, constants, openSync, readSync } from 'node:fs'
import { Socket } from 'node:net'
import { type Clock, isAlive, type ProcessIdentity, type Timer } from '../../../../base/tools/index.ts'

/** The pause between checks of /proc. */
const POLL_MS = 100
/**
 * The pause between checks after the FIFO has closed, because /proc can still list the process for a
 * few milliseconds.
 */
const FAST_POLL_MS = 1
const FAST_POLLS = 20
const FIRST_BYTE = Buffer.alloc(1)

/**
 * Reports the exit of a process that a previous agent started. The process holds a FIFO open, which
 * closes when the process exits. Because a child of the process can keep the FIFO open, this class also
 * polls /proc.
 */
export class DeathWatch {
  readonly #identity: ProcessIdentity
  readonly #clock: Clock
  readonly #onDeath: () => void
  #socket: Socket | undefined
  #timer: Timer | undefined
  #fastPollsLeft = 0
  /**
   * The open file descriptor of `/proc/PID/statm`. It keeps referring to the same process even if the
   * pid is reused.
   */
  #statm: number | undefined

  constructor(identity: ProcessIdentity, fifoPath: string, clock: Clock, onDeath: () => void) {
    this.#identity = identity
    this.#clock = clock
    this.#onDeath = onDeath
    this.#listen(fifoPath)
    this.#timer = clock.after(0, () => this.#poll()) // The process may have exited already.
  }

  close(): void {
    this.#timer?.cancel()
    this.#timer = undefined
    this.#socket?.destroy()
    this.#socket = undefined
    if (this.#statm !== undefined) closeSync(this.#statm)
    this.#statm = undefined
  }

  #listen(fifoPath: string): void {
    let fd: number
    try {
      fd = openSync(fifoPath, constants.O_RDONLY | constants.O_NONBLOCK)
    } catch {
      return // The FIFO was deleted, but polling still works.
    }
    try {
      this.#socket = new Socket({ fd, readable: true, writable: false })
    } catch {
      closeSync(fd) // the file is not a FIFO
      return
    }
    this.#socket.on('error', () => this.#socket?.destroy())
    this.#socket.on('close', () => this.#pollFast())
    this.#socket.resume()
  }

  #pollFast(): void {
    if (this.#timer === undefined) return // `close` was called
    this.#fastPollsLeft = FAST_POLLS
    this.#poll()
  }

  /**
   * Returns true if the process is certainly still running. This check costs a tenth as much as
   * `isAlive`, which matters with 100 services.
   */
  #isCertainlyRunning(): boolean {
    try {
      if (this.#statm !== undefined)
        return readSync(this.#statm, FIRST_BYTE, 0, 1, 0) === 1 && FIRST_BYTE[0] !== 0x30
      // Open the file for the next check, but return false this time, so that the caller verifies with
      // `isAlive` that the pid still belongs to the same process.
      this.#statm = openSync(`/proc/${this.#identity.pid}/statm`, 'r')
    } catch {
      // The process has exited.
    }
    return false
  }

  #poll(): void {
    this.#timer?.cancel()
    if (!this.#isCertainlyRunning() && !isAlive(this.#identity)) {
      this.close()
      return this.#onDeath()
    }
    const isFast = this.#fastPollsLeft > 0
    if (isFast) this.#fastPollsLeft--
    // Align the polls of all watches to the same moments, because waking the agent costs more than the
    // check itself.
    const pauseMs = isFast ? FAST_POLL_MS : POLL_MS - (this.#clock.nowMs() % POLL_MS)
    this.#timer = this.#clock.after(pauseMs, () => this.#poll())
  }
}

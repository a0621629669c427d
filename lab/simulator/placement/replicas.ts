import type { Replica } from '../../../src/placement/index.ts'
import type { Fleet } from './fleet.ts'
import type { Machine } from './machine.ts'

interface Process {
  readonly service: string
  readonly name: string
  state: Replica['state']
  /** The crashes in a row. */
  crashes: number
}

const CRASHES_MAX = 3
const PAUSE_MS_MIN = 100
const PAUSE_MS_MAX = 30_000

/** A model of one machine's supervisor. It restarts a crashed replica after a pause that doubles. */
export class Replicas {
  readonly #fleet: Fleet
  readonly #machine: Machine
  /** The services whose starts fail on this machine. */
  readonly #broken = new Set<string>()
  #processes: Process[] = []

  constructor(fleet: Fleet, machine: Machine) {
    this.#fleet = fleet
    this.#machine = machine
  }

  of(service: string): Replica[] {
    return this.#processes
      .filter(process => process.service === service)
      .map(({ name, state }) => ({ name, state }))
  }

  serving(service: string): number {
    let count = 0
    for (const process of this.#processes)
      if (process.service === service && process.state === 'serving') count++
    return count
  }

  start(service: string): void {
    let name = service
    for (let i = 2; this.#processes.some(process => process.name === name); i++)
      name = `${service}-${i}`
    const process: Process = { service, name, state: 'starting', crashes: 0 }
    this.#processes.push(process)
    this.#launch(process, 0)
  }

  stop(name: string): void {
    const process = this.#processes.find(candidate => candidate.name === name)
    if (process === undefined) return
    const wasServing = process.state === 'serving'
    process.state = 'stopping'
    if (wasServing) this.#fleet.noteDrain(this.#machine, process.service)
    this.#machine.after(this.#fleet.between(100, 2_000), () => {
      this.#processes = this.#processes.filter(other => other !== process)
      this.#machine.agent?.wake()
    })
  }

  /** Lets the serving replicas of a service crash. @param staysBroken all starts fail until `repair` */
  crash(service: string, staysBroken: boolean): void {
    if (staysBroken) this.#broken.add(service)
    this.#machine.run(() => {
      for (const process of this.#processes) {
        if (process.service !== service || process.state !== 'serving') continue
        this.#fleet.noteLoss(service)
        this.#crashed(process)
      }
    })
  }

  repair(service: string): void {
    this.#broken.delete(service)
  }

  clear(): void {
    const serving = this.#processes.filter(({ state }) => state === 'serving')
    this.#processes = []
    for (const { service } of serving) this.#fleet.noteLoss(service)
  }

  #launch(process: Process, pauseMs: number): void {
    const { startMs } = this.#fleet.config
    this.#machine.after(pauseMs + this.#fleet.between(0.7 * startMs, 1.3 * startMs), () => {
      if (process.state === 'stopping') return
      if (this.#broken.has(process.service)) return this.#crashed(process)
      process.state = 'serving'
      process.crashes = 0
      this.#machine.agent?.wake()
    })
  }

  #crashed(process: Process): void {
    process.state = ++process.crashes >= CRASHES_MAX ? 'failed' : 'restarting'
    this.#launch(process, Math.min(PAUSE_MS_MAX, PAUSE_MS_MIN * 2 ** (process.crashes - 1)))
    this.#machine.agent?.wake()
  }
}

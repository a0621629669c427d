import type { Replica } from '../../../src/replicas/placement/index.ts'
import type { FleetPart, MachinePart } from './parts.ts'

interface Instance {
  readonly service: string
  readonly name: string
  state: Replica['state']
  /** The number of consecutive crashes. */
  crashes: number
}

const CRASHES_MAX = 3
const PAUSE_MS_MIN = 100
const PAUSE_MS_MAX = 30_000

/** A model of one machine's supervisor, which restarts crashed replicas with exponential backoff. */
export class Replicas {
  readonly #fleet: FleetPart
  readonly #machine: MachinePart
  /** The services that fail to start on this machine. */
  readonly #broken = new Set<string>()
  #instances: Instance[] = []

  constructor(fleet: FleetPart, machine: MachinePart) {
    this.#fleet = fleet
    this.#machine = machine
  }

  of(service: string): Replica[] {
    return this.#instances
      .filter(instance => instance.service === service)
      .map(({ name, state }) => ({ name, state }))
  }

  serving(service: string): number {
    let count = 0
    for (const instance of this.#instances)
      if (instance.service === service && instance.state === 'serving') count++
    return count
  }

  start(service: string): void {
    let name = service
    for (let i = 2; this.#instances.some(instance => instance.name === name); i++)
      name = `${service}-${i}`
    const instance: Instance = { service, name, state: 'starting', crashes: 0 }
    this.#instances.push(instance)
    this.#launch(instance, 0)
  }

  stop(name: string): void {
    const instance = this.#instances.find(candidate => candidate.name === name)
    if (instance === undefined) return
    const wasServing = instance.state === 'serving'
    instance.state = 'stopping'
    if (wasServing) this.#fleet.noteDrain(this.#machine, instance.service)
    this.#machine.after(this.#fleet.between(100, 2_000), () => {
      this.#instances = this.#instances.filter(other => other !== instance)
      this.#machine.agent?.wake()
    })
  }

  /**
   * Crashes the serving replicas of a service.
   * @param staysBroken if true, every start fails until `repair` is called
   */
  crash(service: string, staysBroken: boolean): void {
    if (staysBroken) this.#broken.add(service)
    this.#machine.run(() => {
      for (const instance of this.#instances) {
        if (instance.service !== service || instance.state !== 'serving') continue
        this.#fleet.noteLoss(this.#machine, service)
        this.#crashed(instance)
      }
    })
  }

  repair(service: string): void {
    this.#broken.delete(service)
  }

  clear(): void {
    const serving = this.#instances.filter(({ state }) => state === 'serving')
    this.#instances = []
    for (const { service } of serving) this.#fleet.noteLoss(this.#machine, service)
  }

  #launch(instance: Instance, pauseMs: number): void {
    const { startMs } = this.#fleet.config
    this.#machine.after(pauseMs + this.#fleet.between(0.7 * startMs, 1.3 * startMs), () => {
      if (instance.state === 'stopping') return
      if (this.#broken.has(instance.service)) return this.#crashed(instance)
      instance.state = 'serving'
      instance.crashes = 0
      this.#machine.agent?.wake()
    })
  }

  #crashed(instance: Instance): void {
    instance.state = ++instance.crashes >= CRASHES_MAX ? 'failed' : 'restarting'
    this.#launch(instance, Math.min(PAUSE_MS_MAX, PAUSE_MS_MIN * 2 ** (instance.crashes - 1)))
    this.#machine.agent?.wake()
  }
}

import type { Placement, SavedPlacement } from '../../../src/replicas/placement/index.ts'
import { Agent } from './agent.ts'
import type { FleetPart, MachinePart } from './parts.ts'
import { Replicas } from './replicas.ts'

/** A simulated computer: its power, its disk, its replicas, and its agent. */
export class Machine implements MachinePart {
  readonly name: string
  readonly isHost: boolean
  readonly isBalancer: boolean
  readonly replicas: Replicas
  agent: Agent | undefined
  disk: { readonly saved: SavedPlacement; readonly atMs: number } | undefined
  isOn = false
  isDrained = false
  isOutdated = false
  readonly #fleet: FleetPart
  /** Incremented on every power loss, so that timers that were set before it have no effect. */
  #life = 0
  /** The callbacks that are waiting for a freeze to end, or undefined if the machine isn't frozen. */
  #frozen: (() => void)[] | undefined

  constructor(fleet: FleetPart, name: string, roles: { isHost: boolean; isBalancer: boolean }) {
    this.#fleet = fleet
    this.name = name
    this.isHost = roles.isHost
    this.isBalancer = roles.isBalancer
    this.replicas = new Replicas(fleet, this)
  }

  get isRunning(): boolean {
    return this.isOn && this.#frozen === undefined
  }

  /** Switches the machine on. If it is on but has no agent, a new agent adopts its replicas. */
  boot(): void {
    this.isOn = true
    this.agent ??= new Agent(this.#fleet, this)
  }

  stopAgent(): void {
    this.agent?.stop()
    this.agent = undefined
  }

  switchOff(): void {
    this.stopAgent()
    this.isOn = false
    this.#life++
    this.#frozen = undefined
    this.replicas.clear()
  }

  freeze(forMs: number): void {
    const waiting: (() => void)[] = []
    this.#frozen = waiting
    this.#fleet.cluster.member(this.name).suspend(forMs)
    this.#fleet.clock.after(forMs, () => {
      this.#frozen = undefined
      this.agent?.noteSleep(forMs)
      for (const run of waiting) run()
    })
  }

  /** Runs `action` now, or after the freeze if the machine is frozen. Does nothing if it is off. */
  run(action: () => void): void {
    if (this.#frozen !== undefined) this.#frozen.push(action)
    else if (this.isOn) action()
  }

  after(delayMs: number, action: () => void): void {
    const life = this.#life
    this.#fleet.clock.after(delayMs, () => life === this.#life && this.run(action))
  }

  save(placement: Placement): void {
    const atMs = this.#fleet.clock.nowMs()
    this.disk = { saved: placement.toSaved(atMs), atMs }
  }
}

/** The settings of a fleet, and what its parts know of each other. */
import type { Random } from '../../../src/base/tools/index.ts'
import type {
  PlacementEffect,
  Placement,
  Replica,
  SavedPlacement,
} from '../../../src/replicas/placement/index.ts'
import type { Peer, LocalReplicas } from '../../../src/cluster/tags/local-replicas.ts'
import type { SerfMember } from '../../../src/gossip/serf/index.ts'
import type { SimulatedCluster } from '../simulated-cluster.ts'
import type { VirtualClock } from '../virtual-clock.ts'

/** A service with `scale`, which all hosts have. */
export interface Service {
  readonly name: string
  readonly pool: string | undefined
  readonly min: number
  readonly max: number
  readonly perHost: number
}

export interface FleetConfig {
  readonly seed: number
  readonly hosts: number
  readonly balancers: number
  /** True: the first hosts are the balancers. False: balancers have machines of their own. */
  readonly hasBalancersOnHosts: boolean
  readonly services: readonly Service[]
  /** The mean time from the start of a replica until it serves. */
  readonly startMs: number
  /** The share of packets that are lost. */
  readonly loss: number
  /** False: new tags travel only by gossip, so news are often late. */
  readonly sendsDirectly: boolean
  /** Switches off the asks before a drain: a host takes the last announcement for the response. */
  readonly trustsGossip: boolean
}

/** `Fleet`, as its machines use it. */
export interface FleetPart {
  readonly config: FleetConfig
  readonly cluster: SimulatedCluster
  readonly clock: VirtualClock
  readonly random: Random
  readonly wanted: ReadonlyMap<string, number>
  readonly counts: { tagChanges: number }
  machine(name: string): MachinePart
  between(min: number, max: number): number
  peerOf(member: SerfMember): Peer
  noteEffect(machine: MachinePart, effect: Exclude<PlacementEffect, { kind: 'ask' }>): void
  noteLoss(machine: MachinePart, service: string): void
  noteDrain(machine: MachinePart, service: string): void
}

/** `Machine`, as its agent, its replicas and other machines use it. */
export interface MachinePart {
  readonly name: string
  readonly isHost: boolean
  readonly isBalancer: boolean
  readonly isRunning: boolean
  readonly isDrained: boolean
  readonly isOutdated: boolean
  readonly disk: { readonly saved: SavedPlacement; readonly atMs: number } | undefined
  readonly replicas: {
    of(service: string): Replica[]
    serving(service: string): number
    start(service: string): void
    stop(name: string): void
  }
  readonly agent:
    | {
        readonly locals: ReadonlyMap<string, LocalReplicas>
        wake(): void
        believed(host: string, service: string): number
        answer(service: string): LocalReplicas | undefined
      }
    | undefined
  run(action: () => void): void
  after(delayMs: number, action: () => void): void
  save(placement: Placement): void
}

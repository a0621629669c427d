/** The configuration of a fleet, and the interfaces through which its parts use each other. */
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

/** A service with a `scale` setting. It is configured on every host. */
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
  /** If true, the first hosts double as load balancers. Otherwise, those run on separate machines. */
  readonly hasBalancersOnHosts: boolean
  readonly services: readonly Service[]
  /** The mean time that a new replica needs before it can serve requests. */
  readonly startMs: number
  /** The share of packets that are lost. */
  readonly loss: number
  /** If false, new tags only spread by gossip, so they often arrive late. */
  readonly sendsDirectly: boolean
  /** If true, a host doesn't query the others before a drain, and uses their last announcements. */
  readonly trustsGossip: boolean
}

/** The parts of `Fleet` that its machines use. */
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

/** The parts of `Machine` that its agent, its replicas and other machines use. */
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

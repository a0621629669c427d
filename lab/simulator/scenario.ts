import type { SwimConfig, Timing } from '../../src/gossip/memberlist/index.ts'
import type { Core } from './swarm.ts'

/**
 * The events that happen to a ring, and the length of the run. Times are virtual, in
 * milliseconds from the start.
 */
export interface Scenario {
  readonly members: number
  readonly core: Core
  /**
   * True: all members know each other at the start. False: all join the first one within two
   * seconds.
   */
  readonly formed: boolean
  readonly durationMs: number
  /** Share of packets lost, 0 to 1. */
  readonly loss: number
  /** The delay in one direction. */
  readonly delayMs: readonly [min: number, max: number]
  readonly partitions: readonly Partition[]
  readonly slow: readonly SlowMembers[]
  readonly churn: Churn
  /** User events per minute in the whole ring. Only with Serf's core. */
  readonly eventsPerMinute: number
  readonly lifeguard: Lifeguard
  /** Settings that differ from memberlist's LAN profile. */
  readonly timing: Partial<Timing>
}

/** A number of members to draw at random, or the names of members. */
export type Who = number | readonly string[]

export interface Partition {
  readonly atMs: number
  readonly forMs: number
  /** The share of members that is cut off, 0 to 1, or their names. */
  readonly members: Who
  /** True: only messages from these members to the others are lost. */
  readonly oneWay: boolean
}

export interface SlowMembers {
  readonly members: Who
  readonly atMs: number
  /** The length of each slow period. Messages to and from the members wait until its end. */
  readonly forMs: number
  /** Time between two slow periods. Undefined: there is only one. */
  readonly pauseMs?: number | undefined
  /** The last slow period ends at this time at the latest. */
  readonly untilMs: number
}

/** The number of members that join, leave and crash per minute, at random times. */
export interface Churn {
  readonly join: number
  readonly leave: number
  readonly crash: number
}

/** The three parts of Lifeguard. If all are off, the protocol is plain SWIM. */
export interface Lifeguard {
  /**
   * LHA-Probe: a member that may itself be slow probes less often. It knows this from missing
   * acks and nacks.
   */
  readonly probe: boolean
  /**
   * LHA-Suspicion: a suspicion starts with a long timeout. Confirmations by other members
   * shorten it.
   */
  readonly suspicion: boolean
  /** Buddy System: a ping to a suspected member also tells it about the suspicion. */
  readonly buddy: boolean
}

export const LIFEGUARD: Lifeguard = { probe: true, suspicion: true, buddy: true }
export const PLAIN_SWIM: Lifeguard = { probe: false, suspicion: false, buddy: false }

/** The defaults: 100 healthy members join on a LAN. The run takes two minutes. */
export const USUAL: Scenario = {
  members: 100,
  core: 'memberlist',
  formed: false,
  durationMs: 120_000,
  loss: 0,
  delayMs: [0.2, 2],
  partitions: [],
  slow: [],
  churn: { join: 0, leave: 0, crash: 0 },
  eventsPerMinute: 0,
  lifeguard: LIFEGUARD,
  timing: {},
}

/** The timing of memberlist's core for a scenario. It also switches off parts of Lifeguard. */
export function timingOf({
  timing,
  lifeguard,
}: Scenario): Partial<Timing & Pick<SwimConfig, 'buddySystem'>> {
  return {
    ...timing,
    ...(lifeguard.probe ? {} : { awarenessMaxMultiplier: 1 }),
    ...(lifeguard.suspicion ? {} : { suspicionMaxTimeoutMult: 1 }),
    buddySystem: lifeguard.buddy,
  }
}

import { type Lifeguard, LIFEGUARD, PLAIN_SWIM, type Scenario, USUAL } from '../scenario.ts'

/** One of the protocols that are compared. */
export interface Configuration {
  readonly name: string
  readonly lifeguard: Lifeguard
  /**
   * The paper's α: memberlist's suspicion multiplier. The paper's K, the number of
   * confirmations, is α
   * - 2.
   */
  readonly suspicionMult: number
}

/** The α with which the paper compares the parts of Lifeguard. */
const ALPHA = 5

/**
 * The compared protocols: plain SWIM, each part of Lifeguard alone, all parts, and all parts
 * with today's α.
 */
export const CONFIGURATIONS: readonly Configuration[] = [
  { name: 'SWIM', lifeguard: PLAIN_SWIM, suspicionMult: ALPHA },
  { name: 'LHA-Probe', lifeguard: { ...PLAIN_SWIM, probe: true }, suspicionMult: ALPHA },
  { name: 'LHA-Suspicion', lifeguard: { ...PLAIN_SWIM, suspicion: true }, suspicionMult: ALPHA },
  { name: 'Buddy System', lifeguard: { ...PLAIN_SWIM, buddy: true }, suspicionMult: ALPHA },
  { name: 'Lifeguard', lifeguard: LIFEGUARD, suspicionMult: ALPHA },
  { name: 'Lifeguard, α = 4', lifeguard: LIFEGUARD, suspicionMult: 4 },
]

/** The size of the ring in the paper. */
const MEMBERS = 128
/** Time before the first member becomes slow. */
const CALM_MS = 15_000
/** The time in which members become slow again and again, in the interval experiment. */
const TROUBLE_MS = 120_000
/**
 * Time to detect slow members in the threshold experiment: the longest suspicion in a ring of
 * 128, and some gossip.
 */
const DETECTION_MS = 90_000

/** One combination of settings. */
export interface Trouble {
  readonly configuration: Configuration
  /** The number of slow members. All are slow at the same times. */
  readonly slow: number
  /** The length of each slow period. */
  readonly forMs: number
}

/**
 * The interval experiment: for two minutes, members are slow for `forMs` again and again. Counts
 * false positives.
 */
export function intervalScenario({
  configuration,
  slow,
  forMs,
  pauseMs,
}: Trouble & { readonly pauseMs: number }): Scenario {
  const untilMs = CALM_MS + TROUBLE_MS
  const slowMembers = { members: slow, atMs: CALM_MS, forMs, pauseMs, untilMs }
  return { ...ringOf(configuration), durationMs: untilMs, slow: [slowMembers] }
}

/**
 * The threshold experiment: members are slow once, for a long time. Measures how soon they are
 * detected.
 */
export function thresholdScenario({ configuration, slow, forMs }: Trouble): Scenario {
  const slowMembers = { members: slow, atMs: CALM_MS, forMs, untilMs: CALM_MS + forMs }
  return {
    ...ringOf(configuration),
    durationMs: CALM_MS + Math.max(forMs, DETECTION_MS),
    slow: [slowMembers],
  }
}

function ringOf({ lifeguard, suspicionMult }: Configuration): Scenario {
  return { ...USUAL, members: MEMBERS, formed: true, lifeguard, timing: { suspicionMult } }
}

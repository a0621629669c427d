import type { Clock } from '../../../base/tools/index.ts'
import type { EventLog } from '../../../base/event-log/index.ts'
import type { Heartbeat } from '../drivers/heartbeat.ts'
import { RECENT_MS } from '../alerts/cases.ts'
import type { Gap } from './summary.ts'

interface GapsDeps {
  readonly clock: Clock
  readonly eventLog: Pick<EventLog, 'read' | 'lastIndex'>
  readonly heartbeat: Pick<Heartbeat, 'read' | 'beat'>
  readonly onGap: (gap: Gap) => void
}

/**
 * The longest normal pause between two beats. A longer pause means that the agent was frozen. A normal
 * pass takes up to 5 s while HAProxy does not answer.
 */
const PAUSE_MS_MAX = 8_000

/** Finds the times in which the agent of this balancer did not run: it had ended, or it was frozen. */
export class Gaps {
  readonly #deps: GapsDeps
  #last: Gap | undefined
  /** The time of the last beat. It is undefined until `start` has read the beat of the previous agent. */
  #beatAtMs: number | undefined

  constructor(deps: GapsDeps) {
    this.#deps = deps
  }

  /** The last gap, for ten minutes after its end. */
  get recent(): Gap | undefined {
    const ageMs = this.#deps.clock.wallMs() - (this.#last?.untilMs ?? 0)
    return ageMs < RECENT_MS ? this.#last : undefined
  }

  /** Finds the gap since the previous agent. Call it just before the first summary. */
  async start(): Promise<void> {
    const { eventLog, heartbeat, clock } = this.#deps
    const before = eventLog.lastIndex + 1 // later records are this agent's own
    const [summary] = (await eventLog.read({ kinds: ['status'], before, limit: 1 })).records
    const sinceMs = Math.max(await heartbeat.read(), summary?.at ?? 0)
    if (sinceMs > 0 && sinceMs < clock.wallMs()) this.#add(sinceMs)
    this.#beatAtMs = clock.nowMs()
    void heartbeat.beat(clock.wallMs())
  }

  /**
   * Records that the agent is running, and reports a gap if the last beat is too long ago. Call this
   * each second, and before each summary.
   */
  beat(): void {
    const { clock, heartbeat } = this.#deps
    const pauseMs = clock.nowMs() - (this.#beatAtMs ?? clock.nowMs())
    if (pauseMs < 900) return
    if (pauseMs > PAUSE_MS_MAX) this.#add(Math.round(clock.wallMs() - pauseMs))
    this.#beatAtMs = clock.nowMs()
    void heartbeat.beat(clock.wallMs())
  }

  #add(sinceMs: number): void {
    this.#last = { sinceMs, untilMs: Math.round(this.#deps.clock.wallMs()) }
    this.#deps.onGap(this.#last)
  }
}

import type { Clock } from '../../../base/tools/index.ts'
import type { EventLog } from '../../../base/event-log/index.ts'
import type { Heartbeat } from '../drivers/heartbeat.ts'

interface GapsDeps {
  readonly clock: Clock
  readonly eventLog: Pick<EventLog, 'read' | 'lastIndex' | 'append'>
  readonly heartbeat: Pick<Heartbeat, 'read' | 'beat'>
  readonly node: string
}

/**
 * The longest normal pause between two heartbeats. A longer pause means that the agent was frozen. The
 * limit allows for a pass that takes up to 5 s while HAProxy isn't responding.
 */
const PAUSE_MS_MAX = 8_000

/**
 * Records the periods during which this load balancer's agent was not running, because it had exited or
 * was frozen.
 */
export class AgentDowntime {
  readonly #deps: GapsDeps
  /**
   * The time of the last heartbeat. Undefined until `start` has read the previous agent's heartbeat.
   */
  #beatAtMs: number | undefined

  constructor(deps: GapsDeps) {
    this.#deps = deps
  }

  /**
   * Records the gap since the previous agent last ran. Call this just before the first report.
   * @returns the length of the gap in milliseconds, or 0 if there was no previous agent
   */
  async start(): Promise<number> {
    const { eventLog, heartbeat, clock } = this.#deps
    const before = eventLog.lastIndex + 1 // Any later records were written by this agent.
    const [last] = (await eventLog.read({ kinds: ['alert'], before, limit: 1 })).records
    const sinceMs = Math.max(await heartbeat.read(), last?.at ?? 0)
    if (sinceMs > 0 && sinceMs < clock.wallMs()) this.#recordDowntime(sinceMs)
    this.#beatAtMs = clock.nowMs()
    void heartbeat.beat(clock.wallMs())
    return sinceMs > 0 ? Math.max(0, clock.wallMs() - sinceMs) : 0
  }

  /**
   * Records that the agent is running, and logs a gap if the last heartbeat was too long ago. Call this
   * every second.
   */
  recordHeartbeat(): void {
    const { clock, heartbeat } = this.#deps
    const pauseMs = clock.nowMs() - (this.#beatAtMs ?? clock.nowMs())
    if (pauseMs < 900) return
    if (pauseMs > PAUSE_MS_MAX) this.#recordDowntime(Math.round(clock.wallMs() - pauseMs))
    this.#beatAtMs = clock.nowMs()
    void heartbeat.beat(clock.wallMs())
  }

  #recordDowntime(sinceMs: number): void {
    const { eventLog, node } = this.#deps
    eventLog.append({ kind: 'agent', event: 'absent', node, sinceMs })
  }
}

import { count, say } from '../../base/tools/index.ts'
import type { EventLog } from '../../base/event-log/index.ts'
import type { Replicas } from './replicas.ts'
import { toSentence } from './sentences.ts'

/** Writes each change of the desired replicas to the event log, with its reason. */
export class DesiredReplicasHistory {
  readonly #eventLog: Pick<EventLog, 'append'>
  #lastDesired = new Map<string, number>()

  constructor(eventLog: Pick<EventLog, 'append'>) {
    this.#eventLog = eventLog
  }

  /**
   * Records each change of the desired replicas. The first value of a service is not recorded, because
   * there is no earlier one to compare it with.
   */
  recordChanges(all: readonly Replicas[]): void {
    for (const { name: service, pool, desired: after, why } of all) {
      const before = this.#lastDesired.get(service) ?? after
      if (before === after) continue
      const what = say`${service}: ${before} → ${count(after, 'replica')}`
      this.#eventLog.append({
        kind: 'scale',
        service,
        pool,
        what,
        before,
        after,
        reason: toSentence(why),
        why,
      })
    }
    this.#lastDesired = new Map(all.map(({ name, desired }) => [name, desired]))
  }
}

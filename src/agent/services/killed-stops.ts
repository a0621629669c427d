import type { Clock } from '../../base/index.ts'
import type { Journal } from '../../journal/index.ts'
import type { Warning } from '../../messages/index.ts'
import { replicaNumber, type ServiceReason, type Supervisor } from '../../supervisor/index.ts'

/** A warning stays for a day, so that somebody sees it. */
const WARNING_MS = 86_400_000
const RECORDS_MAX = 1_000

interface KilledStopsDeps {
  readonly clock: Clock
  readonly supervisor: Pick<Supervisor, 'onChange' | 'wanted'>
  readonly journal: Pick<Journal, 'read'>
}

/** Names the services whose stop has ended with SIGKILL, until their `stop.timeout` is raised. */
export class KilledStops {
  readonly #deps: KilledStopsDeps
  /** The last kill of each instance, by its name. `atMs` is wall time. */
  readonly #kills = new Map<string, { readonly timeoutMs: number; readonly atMs: number }>()

  constructor(deps: KilledStopsDeps) {
    this.#deps = deps
  }

  /** Also reads the journal, because services are often killed when an agent stops. @returns a function that ends it */
  follow(): () => void {
    const { clock, supervisor, journal } = this.#deps
    journal
      .read({ kinds: ['service'], sinceMs: clock.wallMs() - WARNING_MS, limit: RECORDS_MAX })
      .then(({ records }) => {
        for (const record of records)
          if (record.kind === 'service')
            this.#note(record.service, record.why as ServiceReason | undefined, record.at)
      })
      .catch(() => undefined) // the journal reports its own problems
    return supervisor.onChange(({ name, reason, since }) => this.#note(name, reason, since))
  }

  warnings(): Warning[] {
    const { clock, supervisor } = this.#deps
    const recent = [...this.#kills].filter(([, { atMs }]) => clock.wallMs() - atMs < WARNING_MS)
    const services = supervisor
      .wanted('configuration')
      .filter(({ name, replicaOf = name }) => replicaOf === name)
    return services.flatMap(({ name: service, stop }) => {
      const [, kill] =
        recent.find(
          ([name, { timeoutMs }]) =>
            replicaNumber(service, name) !== undefined && timeoutMs >= stop.timeout,
        ) ?? []
      return kill === undefined ? [] : { code: 'stop-killed', service, timeoutMs: kill.timeoutMs }
    })
  }

  #note(name: string, reason: ServiceReason | undefined, atMs: number): void {
    if (reason?.code === 'stop-timeout' && atMs >= (this.#kills.get(name)?.atMs ?? 0))
      this.#kills.set(name, { timeoutMs: reason.timeoutMs, atMs })
  }
}

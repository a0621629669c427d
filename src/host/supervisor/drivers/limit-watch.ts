import type { Clock } from '../../../base/tools/index.ts'
import type { ServiceAlert } from '../sentences.ts'
import { hasLimits } from '../spec.ts'
import type { ServiceStatus } from '../status.ts'
import {
  canCreateSystemdScopes,
  readForkRefusals,
  readProcessScope,
  countTasks,
} from './process/slices.ts'
import { readSharedMemoryUsage } from './process/writable-layer.ts'

/** How long an alert stays active after its limit was last reached. */
const ALERT_MS = 600_000

/**
 * Detects which resource limits this host's services have reached, and reports them as alerts. The
 * limits themselves are enforced by the kernel.
 */
export class LimitWatch {
  readonly #clock: Clock
  /**
   * For each cgroup, how many times it had hit its limit on processes and threads as of the last check.
   * It is undefined until the first check, which only records a baseline, because the hits that it
   * finds may be months old.
   */
  #refusals: ReadonlyMap<string, number> | undefined
  readonly #reachedLimits = new Map<
    string,
    { readonly alert: ServiceAlert; readonly untilMs: number }
  >()
  #unlimited: ServiceAlert[] = []

  constructor(clock: Clock) {
    this.#clock = clock
  }

  alerts(): ServiceAlert[] {
    return [...[...this.#reachedLimits.values()].map(({ alert }) => alert), ...this.#unlimited]
  }

  update(services: readonly ServiceStatus[]): void {
    const nowMs = this.#clock.nowMs()
    for (const [key, { untilMs }] of this.#reachedLimits)
      if (untilMs < nowMs) this.#reachedLimits.delete(key)
    for (const alert of [...this.#findNewTaskLimitHits(), ...findFullSharedMemory(services)])
      this.#reachedLimits.set(`${alert.code} ${alert.application}`, {
        alert,
        untilMs: nowMs + ALERT_MS,
      })
    this.#unlimited = findUnenforcedLimits(services)
  }

  #findNewTaskLimitHits() {
    const before = this.#refusals
    const now = canCreateSystemdScopes() ? readForkRefusals() : []
    this.#refusals = new Map(now.map(({ group, count }) => [group, count]))
    return now
      .filter(({ group, count }) => before !== undefined && count > (before.get(group) ?? 0))
      .map(({ application }) => ({ code: 'tasks-limit', application }) as const)
  }
}

function findFullSharedMemory(services: readonly ServiceStatus[]) {
  return services.flatMap(({ name: service, pid, spec: { application, writableLayer } }) => {
    const { usedBytes = 0, isFull } = (pid && writableLayer && readSharedMemoryUsage(pid)) || {}
    return isFull ? ({ code: 'shm-limit', application, service, bytes: usedBytes } as const) : []
  })
}

function findUnenforcedLimits(services: readonly ServiceStatus[]): ServiceAlert[] {
  const findCause = ({ spec, pid, state, adopted }: ServiceStatus) => {
    const isLimitedByDocker = spec.image !== undefined && spec.application === undefined
    if (pid === undefined || state !== 'ready' || !hasLimits(spec) || isLimitedByDocker)
      return undefined
    if (!canCreateSystemdScopes()) return 'no-systemd'
    const scope = readProcessScope(pid)
    if (scope !== undefined) return countTasks(scope) === undefined ? 'no-controller' : undefined
    return spec.image !== undefined ? 'container' : adopted ? 'adopted' : undefined
  }
  return [...Map.groupBy(services, findCause)].flatMap(([cause, some]) =>
    cause === undefined
      ? []
      : { code: 'no-limits', cause, services: [...new Set(some.map(({ name }) => name))] },
  )
}

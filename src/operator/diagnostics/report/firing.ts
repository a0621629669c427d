/** Follows the errors of a balancer over time, and finds those that explain what has happened to requests. */
import { say } from '../../../base/tools/index.ts'
import { type Alert, causeOf, reportedIn } from '../alerts/alert.ts'
import { groupByTitle, titleText } from '../alerts/groups.ts'
import { inhibitedIn, isBlinding } from '../alerts/inhibition.ts'
import type { PoolCase } from '../alerts/types/pools.ts'
import type { Code } from '../alerts/types/table.ts'

export interface FiringAlert extends Alert {
  /** The wall clock time since which its subject has had an error. */
  readonly sinceMs: number
  readonly isInhibited: boolean
}

/** Errors with the same title. The summary names one group. */
export interface AlertGroup {
  readonly alerts: readonly [FiringAlert, ...FiringAlert[]]
  /** The code of the first alert. */
  readonly code: Code
  readonly isSymptom: boolean
  /**
   * The title in the present tense. `past` is the same title in the past tense, and `detail` is the line
   * below the title.
   */
  readonly present: string
  readonly past: string
  readonly detail: string
  readonly sinceMs: number
  /**
   * One key for each subject of the alerts, such as a server. The key stays the same as long as the
   * subject has any error. If the subject recovers and fails again, it gets a new key.
   */
  readonly keys: readonly string[]
}

/**
 * A group as an incident keeps it. A whole alert refers to the facts of the whole cluster, so each incident
 * would keep megabytes.
 */
export interface Cause extends Omit<AlertGroup, 'alerts'> {
  readonly alerts: readonly [AlertNames, ...AlertNames[]]
  /** The title while a backup server answers, if it is not `present`. */
  readonly allDown: string | undefined
}

type AlertNames = Pick<Alert, 'id' | 'subject' | 'name'>

/**
 * An error of a server can explain failed requests only if it began at most this long before them.
 * Errors in `RECURRING` are exempt.
 */
const CAUSE_AGE_MS_MAX = 15_000
/**
 * The server errors that can make requests fail again and again. Such an error can explain new failures,
 * even if it began long ago.
 */
const RECURRING: readonly Code[] = [
  'errors',
  'outlier',
  'pool-silent',
  'crashed',
  'crash-loop',
  'flapping',
  'slow',
]

export class Firing {
  #alerts: readonly FiringAlert[] = []
  /**
   * The errors that this balancer judges: those that it has found itself, and those from hosts that are
   * not balancers. Other balancers judge their own errors.
   */
  #own: readonly FiringAlert[] = []
  /** The start of each alert, by its id. */
  #sinceMs = new Map<string, number>()

  /** All errors, the most important first. */
  get alerts(): readonly FiringAlert[] {
    return this.#alerts
  }

  /** The errors without those that other balancers report. */
  get own(): readonly FiringAlert[] {
    return this.#own
  }

  /**
   * Replaces the firing errors. An error that continues keeps its start time.
   * @param alerts all current alerts
   * @param balancers the names of the alive balancers
   */
  update(atMs: number, alerts: readonly Alert[], balancers: readonly string[]): void {
    const errors = alerts.filter(({ level }) => level === 'error')
    const inhibited = inhibitedIn(errors)
    this.#alerts = errors.map(alert => ({
      ...alert,
      sinceMs: this.#sinceMs.get(alert.id) ?? atMs,
      isInhibited: inhibited.has(alert) || reportedIn(alert)?.isInhibited === true,
    }))
    this.#own = this.#alerts.filter(alert => !balancers.includes(reportedIn(alert)?.node ?? ''))
    this.#sinceMs = new Map(this.#alerts.map(({ id, sinceMs }) => [id, sinceMs]))
  }

  /** Groups the errors that are not inhibited. */
  groupsOf(alerts: readonly FiringAlert[]): AlertGroup[] {
    return this.#group(alerts.filter(({ isInhibited }) => !isInhibited))
  }

  sinceOf(id: string): number | undefined {
    return this.#sinceMs.get(id)
  }

  /**
   * True while the error is still firing.
   * @param key one of the `keys` of an `AlertGroup`
   */
  holds(key: string): boolean {
    return this.#keyOf(key.slice(key.indexOf(' ') + 1)) === key
  }

  /**
   * Returns for each pool the alert groups that can explain its failed or waiting requests, the
   * likeliest first. Pools with the same error share one group, and so get the same title.
   * @param hurt maps each affected pool to the time since which its requests fail or wait
   */
  ofPools(hurt: ReadonlyMap<string, number>): Map<string, Cause[]> {
    const explains = (alert: FiringAlert, pool: string) => {
      if (isBlinding(alert)) return alert.code !== 'haproxy-down' || !alert.isInhibited
      if (!alert.pools.includes(pool)) return false
      if (alert.type.topic === 'pool' || alert.type.topic === 'replicas') return true
      return alert.sinceMs >= (hurt.get(pool) ?? 0) - CAUSE_AGE_MS_MAX || RECURRING.includes(alert.code)
    }
    const pools = [...hurt.keys()]
    const groups = this.#group(this.#own.filter(alert => pools.some(pool => explains(alert, pool))))
    const sorted = groups.toSorted((a, b) => rankOf(a) - rankOf(b))
    const isOf = (pool: string) => (group: AlertGroup) =>
      group.alerts.some(alert => explains(alert, pool))
    return new Map(pools.map(pool => [pool, sorted.filter(isOf(pool)).map(toCause)]))
  }

  /**
   * Makes a group for an error that Muster only assumes, because it ended before any rule could see it.
   */
  assume(alert: Alert, atMs: number): Cause {
    const [group] = this.#group([{ ...alert, sinceMs: atMs, isInhibited: false }]) as [AlertGroup]
    return { ...toCause(group), detail: '', keys: [`${atMs} ${alert.id}`] }
  }

  #group(all: readonly FiringAlert[]): AlertGroup[] {
    return groupByTitle(all).map(alerts => {
      const [first] = alerts
      const subjects = first.root === undefined ? alerts : [...alerts, first.root]
      return {
        alerts,
        code: first.code,
        isSymptom: first.type.isSymptom === true,
        present: titleText(alerts, 'present'),
        past: titleText(alerts, 'past'),
        detail: causeOf(first),
        sinceMs: Math.min(...alerts.map(({ sinceMs }) => sinceMs)),
        keys: subjects.flatMap(({ id }) => this.#keyOf(id) ?? []),
      }
    })
  }

  #keyOf(id: string): string | undefined {
    return this.#sinceMs.has(id) ? `${this.#sinceMs.get(id)} ${id}` : undefined
  }
}

export function toCause(group: AlertGroup): Cause {
  const namesOf = ({ id, subject, name }: Alert) => ({ id, subject, name })
  const [first, ...others] = group.alerts
  return { allDown: allDownText(group), ...group, alerts: [namesOf(first), ...others.map(namesOf)] }
}

/** True if both groups have a common subject, even if their words have changed. */
export function overlap(a: Cause | undefined, b: Cause | undefined): boolean {
  return a !== undefined && b !== undefined && a.keys.some(key => b.keys.includes(key))
}

/**
 * Returns a title such as `All 3 servers of web are out`. It is used while a backup server answers,
 * because the usual title "has no server" would then look wrong.
 */
function allDownText({ code, alerts }: AlertGroup): string | undefined {
  const [{ name, fields, root }] = alerts
  if (code !== 'pool-empty' || alerts.length > 1 || root?.level !== 'error') return undefined
  const { servers } = (fields as PoolCase).pool
  return servers > 1 ? say`All ${servers} servers of ${name} are out` : undefined
}

function rankOf(group: AlertGroup): number {
  if (isBlinding(group)) return 0
  if (group.code === 'pool-empty') return 1
  if (group.code === 'errors') return 2
  return group.isSymptom ? 4 : 3
}

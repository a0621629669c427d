/** Selects the event log records that are worth showing on the dashboard as recent changes. */
import {
  type Alert,
  formatRecordColumns,
  type HistoryRecord,
  type ReportChange,
} from '../../../cluster/api/index.ts'
import { formatAge } from '../../../base/tools/index.ts'
import type { EventLogRecord } from '../../../base/event-log/index.ts'
import { getApplicationPrefix } from '../../../cluster/tags/tags.ts'
import { toSentence, type TrafficNeed } from '../../../replicas/autoscaler/sentences.ts'
import { NOTIFY } from './notifier.ts'

export const CHANGE_KINDS = ['alert', 'command', 'agent', 'member', 'scale', 'address'] as const
const CHANGES_MIN = 5
const CHANGES_MAX = 50
const HOUR_MS = 3_600_000
/** Hosts that join at most this far apart are listed as one change, such as `4 hosts joined`. */
const JOIN_PAUSE_MS = 60_000

const NAMED_MAX = 4

type Change = ReportChange & {
  readonly isJoin?: boolean
  /** Set if the record is the start or the end of a command. Some commands only record their start. */
  readonly phase?: 'start' | 'end' | undefined
  /** The ID of the alert, until that alert is resolved. */
  readonly openAlertId?: string | undefined
  /**
   * Changes with the same key share one row, even if their text differs. For example, the stages of a
   * single alert have the same key.
   */
  readonly key?: string
}
type RecordOf<Kind> = Extract<EventLogRecord, { kind: Kind }>

/**
 * The recent changes in the cluster. A change that repeats is listed once, with a count such as
 * `3 times`.
 */
export class RecentChanges {
  /** The changes, newest first. */
  #list: (Change & { readonly times: number })[] = []
  /**
   * The latest deploy of each application, if that deploy is still running or did not complete. The
   * newest is first.
   */
  #incompleteDeploys: {
    readonly application: string
    readonly startMs: number
    readonly endMs: number
  }[] = []

  add(record: EventLogRecord): void {
    if (record.kind === 'command') this.#trackIncompleteDeploy(record)
    const change = this.#toChange(record)
    if (record.kind === 'alert' && record.event === 'resolved') this.#closeAlert(record.alert?.id)
    if (change !== undefined) this.addChange({ ...change, atMs: record.at })
  }

  addChange(change: Change): void {
    if (change.phase === 'end') this.#removeStart(change)
    // Changes with different outcomes, or by different people, get separate rows.
    const earlier = this.#list.find(
      ({ key, what, why, who, atMs }) =>
        change.atMs - atMs < HOUR_MS &&
        (key === undefined
          ? what === change.what && why === change.why && who === change.who
          : key === change.key),
    )
    const isRepeat = earlier?.what === change.what
    // An alert gets another record whenever its cause changes, although it has only fired once.
    if (isRepeat && earlier.openAlertId !== undefined) return
    const others = this.#list.filter(listed => listed !== earlier)
    const times = isRepeat ? earlier.times + 1 : 1
    this.#list = [{ ...change, times }, ...others].slice(0, CHANGES_MAX)
  }

  list(nowMs: number): ReportChange[] {
    const known = this.#list.filter(({ atMs }) => atMs <= nowMs)
    const counted = known.map(({ times, ...change }) =>
      times === 1 ? change : { ...change, what: `${change.what}, ${times} times`, isJoin: false },
    )
    return mergeJoins(counted).filter(
      ({ atMs }, index) => index < CHANGES_MIN || nowMs - atMs < HOUR_MS,
    )
  }

  /** Removes one start of the command that has ended, because the row of its end replaces that start. */
  #removeStart(end: Change): void {
    const start = this.#list.find(
      ({ phase, what, who }) => phase === 'start' && what === end.what && who === end.who,
    )
    this.#list = this.#list
      .map(listed => (listed === start ? { ...listed, times: listed.times - 1 } : listed))
      .filter(({ times }) => times > 0)
  }

  #closeAlert(id: string | undefined): void {
    this.#list = this.#list.map(listed =>
      listed.openAlertId === id ? { ...listed, openAlertId: undefined } : listed,
    )
  }

  #trackIncompleteDeploy({ deploy, at }: RecordOf<'command'>): void {
    if (deploy === undefined) return
    const { application, outcome } = deploy
    const last = this.#incompleteDeploys.find(each => each.application === application)
    const span =
      outcome === 'running'
        ? { startMs: at, endMs: Infinity }
        : { startMs: last?.endMs === Infinity ? last.startMs : at, endMs: at }
    const others = this.#incompleteDeploys.filter(each => each !== last)
    this.#incompleteDeploys =
      outcome === 'complete' ? others : [{ application, ...span }, ...others].slice(0, CHANGES_MAX)
  }

  /**
   * Returns true if a resolved alert began during a deploy that did not complete. Such an alert, for
   * example a crash of the new release, clears because the hosts roll back, so it shouldn't be listed
   * as resolved.
   */
  #isResolvedByRollback({ event, alert, at }: RecordOf<'alert'>): boolean {
    const { id = '', sinceMs = at } = (alert ?? {}) as Partial<Alert>
    const names = id.split(' ').map(getApplicationPrefix)
    return (
      event === 'resolved' &&
      this.#incompleteDeploys.some(
        ({ application, startMs, endMs }) =>
          names.includes(application) && sinceMs >= startMs && sinceMs <= endMs,
      )
    )
  }

  #toChange(record: EventLogRecord): Omit<Change, 'atMs'> | undefined {
    if (record.kind === 'command') return toCommandChange(record)
    const { what, why } = formatRecordColumns(record as unknown as HistoryRecord)
    if (record.kind === 'scale' && record.after !== undefined)
      return { what, why: explainScaling(record, why), who: '', isFault: false }
    // List only moves of a virtual IP. If two load balancers or none are active, an alert already
    // reports that.
    if (record.kind === 'address' && record.why.code === 'vip-moved')
      return { what, why, who: '', isFault: false }
    if (record.kind === 'agent' && record.event === 'started')
      return { what: `The agent on ${record.node} started`, why, who: '', isFault: false }
    if (record.kind === 'member' && (record.event === 'join' || record.event === 'leave')) {
      const words = `${record.member} ${record.event === 'join' ? 'joined' : 'left'}`
      return { what: words, why, who: '', isFault: false, isJoin: record.event === 'join' }
    }
    if (record.kind === 'agent' && record.event === 'absent')
      return { what: `${record.node}: ${what}`, why, who: '', isFault: false }
    if (record.kind !== 'alert' || this.#isResolvedByRollback(record)) return undefined
    const isListed = this.#list.some(({ openAlertId }) => openAlertId === (record.alert?.id ?? ''))
    return toAlertChange(record, isListed)
  }
}

/** Leaves out the countdown to the next step down, which would seem to be about this change. */
function explainScaling({ why }: RecordOf<'scale'>, sentence: string): string {
  if (why.code !== 'scale-earlier-peak') return sentence
  const { requestsPerSecond, need } = why as typeof why & TrafficNeed
  return `${toSentence({ code: 'scale-traffic', requestsPerSecond, need })}. An earlier peak needed more`
}

function toCommandChange(record: RecordOf<'command'>): Omit<Change, 'atMs'> | undefined {
  const { what, why, who, how } = formatRecordColumns(record as unknown as HistoryRecord)
  if (record.actor === NOTIFY)
    return record.outcome === 'done'
      ? undefined
      : { what: 'notify could not send its message', why: how, who: '', isFault: true }
  if (record.isRoutine) return undefined
  // Skip running and complete deploys. A running deploy is listed as a job, and a complete deploy has
  // a separate record for its release.
  if (record.deploy !== undefined) {
    const { outcome, reason = '' } = record.deploy
    if (outcome === 'running' || outcome === 'complete') return undefined
    return {
      what: `${what} ${outcome === 'failed' ? outcome : 'was cut off'}`,
      why: reason,
      who,
      isFault: true,
    }
  }
  if (record.settings !== undefined) return { ...describeChangedSettings(record), who, isFault: false }
  const outcome = how === 'done' || how === '-' ? '' : how
  return {
    what,
    why: [why, outcome].filter(Boolean).join('; '),
    who,
    isFault: false,
    phase: toCommandPhase(record),
  }
}

function toCommandPhase({ outcome }: RecordOf<'command'>): Change['phase'] {
  if (outcome === 'begun') return 'start'
  // Any other outcome, such as a refusal, belongs to a separate attempt.
  return outcome === 'done' || outcome.startsWith('failed') ? 'end' : undefined
}

/** @param isListed true if the list shows that this alert is firing */
function toAlertChange(
  { event, alert, at }: RecordOf<'alert'>,
  isListed: boolean,
): Omit<Change, 'atMs'> | undefined {
  const {
    id,
    summary,
    failure = '',
    severity,
    isInhibited,
    sinceMs = at,
  } = (alert ?? {}) as Partial<Alert>
  if (summary === undefined) return undefined
  if (event === 'resolved' && (isListed || !isInhibited)) {
    const why = `after ${formatAge(at - sinceMs)}`
    return { key: `resolved ${id}`, what: `Resolved: ${summary}`, why, who: '', isFault: false }
  }
  if (isInhibited) return undefined
  // Include the severity in the key, so that a later warning with the same ID doesn't replace the row
  // of an outage.
  const change = { key: `${severity} ${id}`, openAlertId: id, what: summary, who: '', isFault: true }
  return severity === 'critical'
    ? { ...change, why: severity, isOutage: true }
    : { ...change, why: failure }
}

/**
 * Describes which settings a command changed. The receipt's ID is left out so that repeated runs of
 * `muster apply` can be merged into one row.
 */
function describeChangedSettings({
  command,
  settings = [],
}: RecordOf<'command'>): Pick<Change, 'what' | 'why'> {
  if (settings.length === 0)
    return { what: command, why: command === 'apply' ? 'no settings changed' : '' }
  if (settings.length === 1) return { what: `${settings[0]} changed`, why: '' }
  return { what: `${settings.length} settings changed`, why: namesText(settings) }
}

function namesText(names: readonly string[]): string {
  return `${names.slice(0, NAMED_MAX).join(', ')}${names.length > NAMED_MAX ? ' and more' : ''}`
}

/**
 * Merges consecutive joins into a single change, such as `4 hosts joined`.
 * @param changes sorted with the newest first
 */
function mergeJoins(changes: readonly Change[]): ReportChange[] {
  const runs: { readonly newest: ReportChange; count: number }[] = []
  for (const [index, listed] of changes.entries()) {
    const { isJoin, phase: _phase, openAlertId: _openAlertId, key: _key, ...change } = listed
    const run = runs.at(-1)
    const later = changes[index - 1]
    if (run && isJoin && later?.isJoin && later.atMs - change.atMs <= JOIN_PAUSE_MS) run.count++
    else runs.push({ newest: change, count: 1 })
  }
  return runs.map(({ newest, count }) =>
    count === 1 ? newest : { ...newest, what: `${count} hosts joined`, why: '' },
  )
}

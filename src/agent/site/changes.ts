/** Picks the journal's records that a person wants to see on the dashboard. */
import { columnsOf, type HistoryRecord, type SiteChange } from '../../api/index.ts'
import type { JournalRecord } from '../../journal/index.ts'

export const CHANGE_KINDS = ['harm', 'command', 'agent', 'member'] as const
const CHANGES_MIN = 5
const CHANGES_MAX = 50
const HOUR_MS = 3_600_000

/** The last changes of the site. A change that repeats is listed once, with its number. */
export class Changes {
  /** The newest is first. */
  #list: (SiteChange & { readonly times: number })[] = []
  /** The words of the last record about harm. More records follow while only its numbers change. */
  #lastTrouble = ''

  add(record: JournalRecord): void {
    const change = this.#changeOf(record)
    if (change === undefined) return
    const earlier = this.#list.find(
      ({ what, atMs }) => what === change.what && record.at - atMs < HOUR_MS,
    )
    const others = this.#list.filter(one => one !== earlier)
    // The end of a deploy replaces its start.
    const isEnd = earlier?.why === 'begun' && change.why !== 'begun'
    const times = (earlier?.times ?? 0) + (isEnd ? 0 : 1)
    this.#list = [{ ...change, atMs: record.at, times }, ...others].slice(0, CHANGES_MAX)
  }

  list(nowMs: number): SiteChange[] {
    return this.#list
      .filter(({ atMs }, index) => atMs <= nowMs && (index < CHANGES_MIN || nowMs - atMs < HOUR_MS))
      .map(({ times, ...change }) =>
        times === 1 ? change : { ...change, what: `${change.what}, ${times} times` },
      )
  }

  #changeOf(record: JournalRecord): Omit<SiteChange, 'atMs'> | undefined {
    const { what, why, who, how } = columnsOf(record as unknown as HistoryRecord)
    if (record.kind === 'command') {
      const outcome = how === 'done' || how === '-' ? '' : how
      return { what, why: [why, outcome].filter(Boolean).join('; '), who, isTrouble: false }
    }
    if (record.kind === 'agent' && record.event === 'started')
      return { what: `The agent of ${record.node} started`, why, who: 'muster', isTrouble: false }
    if (record.kind === 'member' && (record.event === 'join' || record.event === 'leave')) {
      const words = `${record.member} ${record.event === 'join' ? 'joined' : 'left'}`
      return { what: words, why, who: 'muster', isTrouble: false }
    }
    if (record.kind !== 'harm') return undefined
    const trouble = record.harm === 'none' ? '' : record.trouble
    if (trouble === this.#lastTrouble) return undefined
    this.#lastTrouble = trouble
    if (trouble === '')
      return {
        what: 'The trouble is over',
        why: record.users && record.trouble,
        who: 'muster',
        isTrouble: false,
      }
    return { what: trouble.replace(/\.$/, ''), why: '', who: 'muster', isTrouble: true }
  }
}

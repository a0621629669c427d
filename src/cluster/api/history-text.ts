import { formatAge } from '../../base/tools/index.ts'
import type { HistoryRecord } from './responses/index.ts'

/** The columns of the line that `muster history` prints for an event log record. */
export interface RecordColumns {
  readonly who: string
  readonly what: string
  readonly why: string
  readonly how: string
  readonly took: string
}

const CHANGES_SHOWN = 3
const TAGS_SHOWN = 4
const NONE = '-'

/**
 * Formats an event log record as columns. Fields that are missing or have the wrong type are ignored,
 * because the event log truncates long records.
 */
export function formatRecordColumns(record: HistoryRecord): RecordColumns {
  const defaults = { who: NONE, what: record.kind, why: '', how: NONE, took: NONE }
  const columns = Object.entries(COLUMNS[record.kind]?.(record) ?? {})
  const filled = columns.filter(([, text]) => text !== '')
  return { ...defaults, ...Object.fromEntries(filled) }
}

/**
 * The formatter for each kind of record. `formatRecordColumns` supplies defaults for the columns that a formatter
 * omits or leaves empty.
 */
const COLUMNS: Readonly<Record<string, (record: Fields) => Partial<RecordColumns>>> = {
  member: ({ member, event, seenBy, before, after }) => {
    const eventText = EVENT_TEXTS[toText(event)] ?? toText(event)
    return {
      who: toText(seenBy),
      what: `${toText(member)} ${toText(toFields(after)['address'])} ${eventText}`,
      why: memberChangeText(toText(event), toFields(before), toFields(after)),
      how: 'gossip',
    }
  },
  service: ({ service, before, after, pid, reason }) => {
    const from = typeof before === 'string' ? `${before} → ` : ''
    const what = `service ${toText(service)}: ${from}${toText(after)}`
    return { who: 'supervisor', what, why: toText(reason), how: pidText(pid) }
  },
  receipt: record => ({
    who: toText(record['actor']),
    what: changesText(record),
    why: causesText(record),
    how: toText(record['method']),
    took: durationText(record),
  }),
  command: record => {
    const { actor, command, outcome, reason, refusal } = record
    const how = refusal === undefined ? toText(outcome) : 'refused'
    const settings = Array.isArray(record['settings']) ? record['settings'].map(toText) : []
    const why = [toText(reason), toText(refusal), settings.slice(0, CHANGES_SHOWN).join(', ')]
      .filter(Boolean)
      .join('; ')
    return { who: toText(actor), what: toText(command), why, how, took: durationText(record) }
  },
  guard: ({ guard, what, reason }) => ({
    who: `guard ${toText(guard)}`,
    what: toText(what),
    why: toText(reason),
  }),
  outlier: ({ what }) => ({ who: 'outlier detection', what: toText(what) }),
  check: ({ pool, server, before, after, reason }) => {
    const what = `${toText(pool)}: ${toText(server)} ${toText(before)} → ${toText(after)}`
    return { who: 'haproxy', what, why: toText(reason), how: 'check' }
  },
  alert: ({ event, alert, status }) => {
    const { severity, summary, description } = toFields(alert)
    const isResolved = event === 'resolved'
    return {
      who: 'muster',
      what: `${isResolved ? 'resolved' : toText(severity)}: ${toText(summary)}`,
      why: isResolved ? '' : toText(description),
      how: `status ${toText(status)}`,
    }
  },
  scale: ({ what, reason }) => ({ who: 'muster', what: toText(what), why: toText(reason) }),
  address: ({ what }) => ({ who: 'muster', what: toText(what) }),
  agent: ({ node, event, version, pid, reason, missing, sinceMs, at }) => {
    if (event === 'absent') {
      const absentMs = new Date(at as string | number).getTime() - Number(sinceMs)
      const what = `the agent was not running for ${formatAge(absentMs)}`
      return { who: toText(node), what, why: 'requests during that time were not counted' }
    }
    if (event === 'gap')
      return {
        who: 'event log',
        what: `${toText(missing)} records are missing here`,
        why: toText(reason),
      }
    const what = `agent ${toText(event)}, version ${toText(version)}`
    return { who: toText(node), what, why: toText(reason), how: pidText(pid) }
  },
}

const EVENT_TEXTS: Readonly<Record<string, string>> = {
  join: 'joined',
  leave: 'left',
  failed: 'failed',
  update: 'changed',
  reap: 'was reaped',
}

type Fields = Readonly<Record<string, unknown>>

function memberChangeText(event: string, before: Fields, after: Fields): string {
  if (event === 'join') return before['status'] === undefined ? '' : `was ${toText(before['status'])}`
  if (event !== 'update') return ''
  const changes: string[] = []
  if (before['address'] !== after['address'])
    changes.push(`${toText(before['address'])} → ${toText(after['address'])}`)
  const oldTags = toFields(before['tags'])
  const newTags = toFields(after['tags'])
  const keys = Object.keys({ ...oldTags, ...newTags }).filter(key => oldTags[key] !== newTags[key])
  changes.push(...keys.slice(0, TAGS_SHOWN).map(key => tagChangeText(key, oldTags[key], newTags[key])))
  if (keys.length > TAGS_SHOWN) changes.push(`${keys.length - TAGS_SHOWN} more tags`)
  return changes.join(', ')
}

function tagChangeText(key: string, before: unknown, after: unknown): string {
  if (before === undefined) return `+${key}=${toText(after)}`
  return after === undefined ? `-${key}` : `${key}=${toText(before)} → ${key}=${toText(after)}`
}

/** Describes the server changes in a receipt, which is the record of a change to HAProxy. */
function changesText(record: Fields): string {
  const changes = toFieldsList(record['changes'])
  if (changes.length === 0) return 'no server changed'
  const shown = changes.slice(0, CHANGES_SHOWN).map(({ pool, server, address, before, after }) => {
    const states = `${serverStateText(before, 'new')} → ${serverStateText(after, 'gone')}`
    return `${toText(pool)}/${toText(server)} ${toText(address)} ${states}`
  })
  const more = changes.length > CHANGES_SHOWN ? ` and ${changes.length - CHANGES_SHOWN} more` : ''
  const { part, parts } = record
  const partText = parts === undefined ? '' : ` (part ${toText(part)} of ${toText(parts)})`
  return `${shown.join('; ')}${more}${partText}`
}

function serverStateText(server: unknown, absentText: string): string {
  const { state, weight } = toFields(server)
  if (state === undefined) return absentText
  return weight === 1 || weight === undefined
    ? toText(state)
    : `${toText(state)} (weight ${toText(weight)})`
}

function causesText(record: Fields): string {
  const problem = record['problem'] === undefined ? '' : `not completed: ${toText(record['problem'])}`
  const causes = toFieldsList(record['causes']).map(({ what, member, seenBy, configuration }) => {
    const observer = seenBy === undefined ? '' : `seen by ${toText(seenBy)}`
    return [toText(what), toText(member), observer, toText(configuration)].filter(Boolean).join(' ')
  })
  const reasons = Array.isArray(record['reasons']) ? record['reasons'].map(toText) : []
  const firstReason = toText(toFieldsList(record['changes'])[0]?.['reason'])
  return [...new Set([problem, ...causes, ...reasons, firstReason])].filter(Boolean).join('; ')
}

function durationText({ tookMs }: Fields): string {
  if (typeof tookMs !== 'number') return ''
  return tookMs < 10 ? `${Number(tookMs.toFixed(1))} ms` : `${Math.round(tookMs)} ms`
}

function pidText(pid: unknown): string {
  return typeof pid === 'number' ? `pid ${pid}` : ''
}

/**
 * Converts a string or number to a single line of text, and anything else to an empty string. Line
 * breaks are removed because HAProxy's error messages can span several lines.
 */
function toText(value: unknown): string {
  if (typeof value === 'number') return String(value)
  return typeof value === 'string' ? value.replaceAll(/\s*\n\s*/g, ' ') : ''
}

function toFields(value: unknown): Fields {
  return typeof value === 'object' && value !== null ? (value as Fields) : {}
}

function toFieldsList(value: unknown): Fields[] {
  return Array.isArray(value) ? value.map(toFields) : []
}

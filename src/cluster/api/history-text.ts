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
export function columnsOf(record: HistoryRecord): RecordColumns {
  const defaults = { who: NONE, what: record.kind, why: '', how: NONE, took: NONE }
  const columns = Object.entries(COLUMNS[record.kind]?.(record) ?? {})
  const filled = columns.filter(([, text]) => text !== '')
  return { ...defaults, ...Object.fromEntries(filled) }
}

/**
 * The formatter for each kind of record. `columnsOf` supplies defaults for the columns that a formatter
 * omits or leaves empty.
 */
const COLUMNS: Readonly<Record<string, (record: Fields) => Partial<RecordColumns>>> = {
  member: ({ member, event, seenBy, before, after }) => {
    const eventText = EVENT_TEXTS[textOf(event)] ?? textOf(event)
    return {
      who: textOf(seenBy),
      what: `${textOf(member)} ${textOf(objectOf(after)['address'])} ${eventText}`,
      why: memberChangeText(textOf(event), objectOf(before), objectOf(after)),
      how: 'gossip',
    }
  },
  service: ({ service, before, after, pid, reason }) => {
    const from = typeof before === 'string' ? `${before} → ` : ''
    const what = `service ${textOf(service)}: ${from}${textOf(after)}`
    return { who: 'supervisor', what, why: textOf(reason), how: pidText(pid) }
  },
  receipt: record => ({
    who: textOf(record['actor']),
    what: changesText(record),
    why: causesText(record),
    how: textOf(record['method']),
    took: durationText(record),
  }),
  command: record => {
    const { actor, command, outcome, reason, refusal } = record
    const how = refusal === undefined ? textOf(outcome) : 'refused'
    const settings = Array.isArray(record['settings']) ? record['settings'].map(textOf) : []
    const why = [textOf(reason), textOf(refusal), settings.slice(0, CHANGES_SHOWN).join(', ')]
      .filter(Boolean)
      .join('; ')
    return { who: textOf(actor), what: textOf(command), why, how, took: durationText(record) }
  },
  guard: ({ guard, what, reason }) => ({
    who: `guard ${textOf(guard)}`,
    what: textOf(what),
    why: textOf(reason),
  }),
  outlier: ({ what }) => ({ who: 'outlier detection', what: textOf(what) }),
  check: ({ pool, server, before, after, reason }) => {
    const what = `${textOf(pool)}: ${textOf(server)} ${textOf(before)} → ${textOf(after)}`
    return { who: 'haproxy', what, why: textOf(reason), how: 'check' }
  },
  alert: ({ event, alert, status }) => {
    const { severity, summary, description } = objectOf(alert)
    const isResolved = event === 'resolved'
    return {
      who: 'muster',
      what: `${isResolved ? 'resolved' : textOf(severity)}: ${textOf(summary)}`,
      why: isResolved ? '' : textOf(description),
      how: `status ${textOf(status)}`,
    }
  },
  scale: ({ what, reason }) => ({ who: 'muster', what: textOf(what), why: textOf(reason) }),
  address: ({ what }) => ({ who: 'muster', what: textOf(what) }),
  agent: ({ node, event, version, pid, reason, missing, sinceMs, at }) => {
    if (event === 'absent') {
      const absentMs = new Date(at as string | number).getTime() - Number(sinceMs)
      const what = `the agent was not running for ${formatAge(absentMs)}`
      return { who: textOf(node), what, why: 'requests during that time were not counted' }
    }
    if (event === 'gap')
      return {
        who: 'event log',
        what: `${textOf(missing)} records are missing here`,
        why: textOf(reason),
      }
    const what = `agent ${textOf(event)}, version ${textOf(version)}`
    return { who: textOf(node), what, why: textOf(reason), how: pidText(pid) }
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
  if (event === 'join') return before['status'] === undefined ? '' : `was ${textOf(before['status'])}`
  if (event !== 'update') return ''
  const changes: string[] = []
  if (before['address'] !== after['address'])
    changes.push(`${textOf(before['address'])} → ${textOf(after['address'])}`)
  const [oldTags, newTags] = [objectOf(before['tags']), objectOf(after['tags'])]
  const keys = Object.keys({ ...oldTags, ...newTags }).filter(key => oldTags[key] !== newTags[key])
  changes.push(...keys.slice(0, TAGS_SHOWN).map(key => tagChangeText(key, oldTags[key], newTags[key])))
  if (keys.length > TAGS_SHOWN) changes.push(`${keys.length - TAGS_SHOWN} more tags`)
  return changes.join(', ')
}

function tagChangeText(key: string, before: unknown, after: unknown): string {
  if (before === undefined) return `+${key}=${textOf(after)}`
  return after === undefined ? `-${key}` : `${key}=${textOf(before)} → ${key}=${textOf(after)}`
}

/** Describes the server changes in a receipt, which is the record of a change to HAProxy. */
function changesText(record: Fields): string {
  const changes = listOf(record['changes'])
  if (changes.length === 0) return 'no server changed'
  const shown = changes.slice(0, CHANGES_SHOWN).map(({ pool, server, address, before, after }) => {
    const states = `${serverStateText(before, 'new')} → ${serverStateText(after, 'gone')}`
    return `${textOf(pool)}/${textOf(server)} ${textOf(address)} ${states}`
  })
  const more = changes.length > CHANGES_SHOWN ? ` and ${changes.length - CHANGES_SHOWN} more` : ''
  const { part, parts } = record
  const partText = parts === undefined ? '' : ` (part ${textOf(part)} of ${textOf(parts)})`
  return `${shown.join('; ')}${more}${partText}`
}

function serverStateText(server: unknown, absentText: string): string {
  const { state, weight } = objectOf(server)
  if (state === undefined) return absentText
  return weight === 1 || weight === undefined
    ? textOf(state)
    : `${textOf(state)} (weight ${textOf(weight)})`
}

function causesText(record: Fields): string {
  const problem = record['problem'] === undefined ? '' : `not completed: ${textOf(record['problem'])}`
  const causes = listOf(record['causes']).map(({ what, member, seenBy, configuration }) => {
    const observer = seenBy === undefined ? '' : `seen by ${textOf(seenBy)}`
    return [textOf(what), textOf(member), observer, textOf(configuration)].filter(Boolean).join(' ')
  })
  const reasons = Array.isArray(record['reasons']) ? record['reasons'].map(textOf) : []
  const firstReason = textOf(listOf(record['changes'])[0]?.['reason'])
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
function textOf(value: unknown): string {
  if (typeof value === 'number') return String(value)
  return typeof value === 'string' ? value.replaceAll(/\s*\n\s*/g, ' ') : ''
}

function objectOf(value: unknown): Fields {
  return typeof value === 'object' && value !== null ? (value as Fields) : {}
}

function listOf(value: unknown): Fields[] {
  return Array.isArray(value) ? value.map(objectOf) : []
}
